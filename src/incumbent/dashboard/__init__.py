"""The web dashboard: one reader follows the engine, and all viewers are served from its memory."""
