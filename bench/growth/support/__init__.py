"""The rows of the growth benchmark, their workloads and their child programs."""
