"""The three tiers of tests: `make test`, `.ci/run` and `make test-all`."""
