"""The former place of `harness.execution.pool`."""

from splitbrain.harness.execution.pool import Ended as Ended
from splitbrain.harness.execution.pool import ExperimentPool as ExperimentPool
from splitbrain.harness.execution.pool import Labels as Labels
from splitbrain.harness.execution.pool import Observation as Observation
from splitbrain.harness.keeping.experiments import ScriptExperiment

observe = ScriptExperiment.observe
