"""One run, from its record to its report."""

from splitbrain.harness.execution.run import MissingDependency as MissingDependency
from splitbrain.harness.execution.run import copy_record_at_normal_speed as copy_record_at_normal_speed
from splitbrain.harness.execution.run import execute_run as execute_run
from splitbrain.harness.execution.run import execute_run_once as execute_run_once
from splitbrain.harness.execution.run import find_missing_run_dependency as find_missing_run_dependency
