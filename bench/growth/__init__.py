"""Compares each feature at its usual size and at ten times that. Run ``python -m bench.growth``."""
