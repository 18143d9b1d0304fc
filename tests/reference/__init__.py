"""Generates the lists in docs/reference from the code: `python -m tests.reference`."""
