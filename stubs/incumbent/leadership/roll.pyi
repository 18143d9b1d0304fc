from incumbent.leadership.rules.leader import UNKNOWN, Candidate, Leader, Unknown

__all__ = ["UNKNOWN", "Candidate", "Leader", "Unknown"]
