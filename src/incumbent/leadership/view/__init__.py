"""Reads an election's state from the engine, and writes its control and history cells."""
