"""Describes elections to people and monitoring systems. Safety depends on nothing here."""
