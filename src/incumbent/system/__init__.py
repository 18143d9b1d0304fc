"""Operating-system primitives: clocks, threads, processes, locks and files. Nothing here knows about elections."""
