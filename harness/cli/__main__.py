"""`python -m splitbrain.harness.cli`, the command that stored runs record."""

import sys

from splitbrain.harness.cli import main

if __name__ == "__main__":
    sys.exit(main())
