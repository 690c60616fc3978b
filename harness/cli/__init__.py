"""The `splitbrain` command. `_help.py` lists its subcommands, with an example of each.

Exit codes: 0 valid or allowed, 1 invalid, 2 unknown, 3 no liveness, 4 a node crashed on its own, 5 set-up
or injection failed, 64 wrong usage, 65 broken input, 70 a bug of splitbrain's own, 141 the reader of the
output has gone. With several inputs, broken input takes priority, then the most severe outcome.
`splitbrain test` returns pytest's exit codes.
"""

from splitbrain.harness.cli._output import BROKEN_INPUT, USAGE_ERROR
from splitbrain.harness.cli._output import INTERNAL_ERROR as OWN_BUG
from splitbrain.harness.cli.dispatch import main

__all__ = ["BROKEN_INPUT", "OWN_BUG", "USAGE_ERROR", "main"]
