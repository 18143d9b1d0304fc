"""What an election stores in the engine: its queue, the operators' settings and the history."""
