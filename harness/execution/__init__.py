"""A run in the store, from its record to its report.

CI publishes only reports, so `restoration` restores a run's directory from its report before a command
reads it.

`keep`, proofs and the shrinker start their reruns in `pool`. A hunt's reruns, and those without an open
failure's faults, stay in the worker that has their trial, so that they obey its budget and `--jobs`.
"""

from splitbrain.harness.execution.run import MissingDependency as MissingDependency
from splitbrain.harness.execution.run import copy_record_at_normal_speed as copy_record_at_normal_speed
from splitbrain.harness.execution.run import find_missing_run_dependency as find_missing_run_dependency
from splitbrain.harness.execution.stored import Destination as Destination
from splitbrain.harness.execution.stored import has_not_passed as has_not_passed
from splitbrain.harness.execution.stored import run_in_store as run_in_store
from splitbrain.harness.execution.stored import run_once_in_store as run_once_in_store
from splitbrain.harness.execution.supervisors import TerminalSupervisor as TerminalSupervisor
from splitbrain.harness.execution.supervisors import TestSupervisor as TestSupervisor
