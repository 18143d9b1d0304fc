"""Compares what the commands, the dashboard, the metrics and the alerts report with what really happened."""
