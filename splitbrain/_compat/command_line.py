"""The names of `harness.command_line`, which are spread over `harness.options`."""

from splitbrain.harness.options import (
    NIGHTLY,
    REAL_WORLD,
    Options,
    WrongOption,
    add_options,
    names,
    parsed,
    parser,
    value,
)
from splitbrain.harness.options import (
    list_non_defaults as changed,
)
from splitbrain.harness.options.rerun import TYPED, command, program
from splitbrain.harness.options.rerun import isolated_pytest_arguments as alone
from splitbrain.harness.options.rerun import recover_pytest_command as typed
from splitbrain.harness.options.resolve import choose_world, nodes, places, record, world
from splitbrain.harness.options.resolve import is_adopting as adopts
from splitbrain.harness.options.validate import check

ADVICE = "has moved to splitbrain.harness.options"

__all__ = (
    "NIGHTLY",
    "REAL_WORLD",
    "TYPED",
    "Options",
    "WrongOption",
    "add_options",
    "adopts",
    "alone",
    "changed",
    "check",
    "choose_world",
    "command",
    "names",
    "nodes",
    "parsed",
    "parser",
    "places",
    "program",
    "record",
    "typed",
    "value",
    "world",
)
