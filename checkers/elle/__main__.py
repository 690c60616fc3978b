"""The entry point of `python -m splitbrain.checkers.elle`."""

import sys

from splitbrain.checkers.elle.cli import main

if __name__ == "__main__":
    sys.exit(main())
