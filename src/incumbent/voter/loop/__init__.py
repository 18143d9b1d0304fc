"""The event loop that drives the pure `Node` with a real clock, disk and network."""
