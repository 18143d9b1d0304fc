"""A voter of the built-in cluster. `voter.py` starts one and connects its parts."""
