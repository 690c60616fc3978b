"""The interface between the harness and a system under test.

An adapter is a class that implements `System`: it starts the nodes, opens clients, and declares the system's
promises. The built-in adapters are in this package; any other is named as `--system=module:Class`. An adapter
gains further faults and checks by also having the methods of `Reconfigurable`, `Renamable`, `Maintainable` or
`Replicated`.
"""

from splitbrain.harness.records.availability import AvailabilityPromise
from splitbrain.harness.records.options import Options, Reads, is_setting
from splitbrain.harness.records.promises import Exemption, MembershipBounds, Promise
from splitbrain.harness.systems.abilities import (
    ABILITIES,
    Maintainable,
    MayRejectReadinessProbes,
    Reconfigurable,
    Renamable,
    Replicated,
    Resizable,
    StaysAvailable,
    SurvivesSomeFaults,
)
from splitbrain.harness.systems.clients import KV, Indeterminate, Refused, Transactional, Watching
from splitbrain.harness.systems.declared import (
    get_unknown_bug_error,
    get_unknown_setting_error,
)
from splitbrain.harness.systems.readiness import await_nodes, format_log_tail
from splitbrain.harness.systems.system import LEADER_SECONDS, System, has_settled, try_fetch_leader
from splitbrain.harness.systems.unsettled import Unsettled

__all__ = [
    "ABILITIES",
    "KV",
    "LEADER_SECONDS",
    "AvailabilityPromise",
    "Exemption",
    "Indeterminate",
    "Maintainable",
    "MayRejectReadinessProbes",
    "MembershipBounds",
    "Options",
    "Promise",
    "Reads",
    "Reconfigurable",
    "Refused",
    "Renamable",
    "Replicated",
    "Resizable",
    "StaysAvailable",
    "SurvivesSomeFaults",
    "System",
    "Transactional",
    "Unsettled",
    "Watching",
    "await_nodes",
    "format_log_tail",
    "get_unknown_bug_error",
    "get_unknown_setting_error",
    "has_settled",
    "is_setting",
    "try_fetch_leader",
]
