"""The names of `harness.command_line`, which are spread over `harness.options`."""

from splitbrain.harness.options import (
    NIGHTLY,
    REAL_WORLD,
    Options,
    WrongOption,
    add_options,
)
from splitbrain.harness.options import (
    build_parser as parser,
)
from splitbrain.harness.options import (
    get_option_value as value,
)
from splitbrain.harness.options import (
    list_non_default_arguments as changed,
)
from splitbrain.harness.options import (
    list_option_names as names,
)
from splitbrain.harness.options import (
    parse_options as parsed,
)
from splitbrain.harness.options.rerun import TYPED
from splitbrain.harness.options.rerun import build_isolated_pytest_arguments as alone
from splitbrain.harness.options.rerun import build_rerun_command as command
from splitbrain.harness.options.rerun import build_splitbrain_test_argv as program
from splitbrain.harness.options.rerun import reconstruct_pytest_command as typed
from splitbrain.harness.options.resolve import build_test_record as record
from splitbrain.harness.options.resolve import build_world as world
from splitbrain.harness.options.resolve import choose_world
from splitbrain.harness.options.resolve import is_using_running_cluster as adopts
from splitbrain.harness.options.resolve import list_node_names as nodes
from splitbrain.harness.options.resolve import list_user_specified_hosts as places
from splitbrain.harness.options.validate import validate_options as check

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
