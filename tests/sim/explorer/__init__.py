"""All worlds that three voters of the real core can reach, searched breadth first. See `tests.sim.explore`."""
