"""Runs the example from a checkout: ``python -m examples.matching_engine``."""

import sys

from incumbent.demo.matching_engine.__main__ import main

sys.exit(main())
