"""What the other folders share: the clock, background tasks, retries and limits."""
