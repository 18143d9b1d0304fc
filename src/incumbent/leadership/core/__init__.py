"""Begins, extends and releases terms. docs/internals/one-holder.md explains why there is at most one holder."""
