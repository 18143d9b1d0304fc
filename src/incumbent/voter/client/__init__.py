"""The clients of a built-in cluster, for applications and for operators."""
