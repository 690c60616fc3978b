"""The options of a run.

table     declares them, as the fields of `RunOptions`
parsing   from a command line to `RunOptions`
resolve   from `RunOptions` to a `Spec`
validate  rejects options that contradict each other, the system or the world
rerun     from a `Spec` back to a command line
"""

from splitbrain.harness.faults.defaults import NIGHTLY as NIGHTLY
from splitbrain.harness.options.parsing import Options as Options
from splitbrain.harness.options.parsing import add_limit_option as add_limit_option
from splitbrain.harness.options.parsing import add_option_groups as add_option_groups
from splitbrain.harness.options.parsing import add_options as add_options
from splitbrain.harness.options.parsing import apply_limit_option as apply_limit_option
from splitbrain.harness.options.parsing import build_parser as build_parser
from splitbrain.harness.options.parsing import get_option_value as get_option_value
from splitbrain.harness.options.parsing import list_non_default_arguments as list_non_default_arguments
from splitbrain.harness.options.parsing import parse_options as parse_options
from splitbrain.harness.options.parsing import parse_run_options as parse_run_options
from splitbrain.harness.options.parsing import read_options as read_options
from splitbrain.harness.options.table import REAL_WORLD as REAL_WORLD
from splitbrain.harness.options.table import SIMULATED_WORLD as SIMULATED_WORLD
from splitbrain.harness.options.table import TABLE as TABLE
from splitbrain.harness.options.table import Command as Command
from splitbrain.harness.options.table import RunOptions as RunOptions
from splitbrain.harness.options.table import WrongOption as WrongOption
from splitbrain.harness.options.table import get_default_node_count as get_default_node_count
from splitbrain.harness.options.table import get_default_server_count as get_default_server_count
from splitbrain.harness.options.table import list_command_options as list_command_options
from splitbrain.harness.options.table import list_option_names as list_option_names
