"""The names of `harness.command_line`, which are spread over `harness.options`."""

from splitbrain.harness.options import (
    NIGHTLY,
    REAL_WORLD,
    Options,
    WrongOption,
    add_options,
    changed,
    names,
    parsed,
    parser,
    value,
)
from splitbrain.harness.options.rerun import TYPED, alone, command, program, typed
from splitbrain.harness.options.resolve import adopts, choose_world, nodes, places, record, world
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
