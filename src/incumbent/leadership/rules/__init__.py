"""PURE. The rules of an election: lease arithmetic, who leads next, operator settings and history."""
