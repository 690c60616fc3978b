"""The stable names for scenarios, which generated tests import."""

from splitbrain.harness.records.spec import Origin as Origin
from splitbrain.harness.scenarios.files import encode as encode
from splitbrain.harness.scenarios.files import locate as locate
from splitbrain.harness.scenarios.files import read as read
from splitbrain.harness.scenarios.files import suggest_trust_flag as suggest_trust_flag
from splitbrain.harness.scenarios.files import write as write
from splitbrain.harness.scenarios.model import BrokenScenario as BrokenScenario
from splitbrain.harness.scenarios.model import Fault as Fault
from splitbrain.harness.scenarios.model import PacketOrDiskFault as PacketOrDiskFault
from splitbrain.harness.scenarios.model import Scenario as Scenario
from splitbrain.harness.scenarios.running import RunResult as RunResult
from splitbrain.harness.scenarios.running import SimulatedRun as SimulatedRun
from splitbrain.harness.scenarios.running import compute_failure_signature as compute_failure_signature
from splitbrain.harness.scenarios.running import run_scenario as run_scenario
from splitbrain.harness.scenarios.running import simulate as simulate
from splitbrain.harness.scenarios.running import simulate_seed as simulate_seed
from splitbrain.harness.scenarios.script import Invocation as Invocation
from splitbrain.harness.scenarios.validation import check_trust as check_trust
from splitbrain.harness.scenarios.validation import validate as validate
