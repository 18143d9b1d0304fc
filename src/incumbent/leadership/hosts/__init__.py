"""Where the application's work runs: threads, event loops, generators and processes."""
