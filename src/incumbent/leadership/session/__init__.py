"""The session with the engine, its renewals, and the tokens that this process has seen."""
