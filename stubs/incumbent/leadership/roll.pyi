from incumbent.leadership.reports.leader import UNKNOWN, Candidate, Leader, Unknown

__all__ = ["UNKNOWN", "Candidate", "Leader", "Unknown"]
