"""Runs a leader's work, calls its health check, and holds the options for both."""
