"""``python -m tests.sim.stories``: run stories and print their traces."""

import sys

from tests.sim.stories.command import main

if __name__ == "__main__":
    sys.exit(main())
