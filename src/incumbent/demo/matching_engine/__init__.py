"""A matching engine with a hot standby: ``python -m incumbent.demo.matching_engine``."""
