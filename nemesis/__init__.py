"""The built-in faults, and their composition.

A nemesis operation has two events in the history, both of type `info`. The invocation has the target, and the
completion records exactly what was done:

| f                   | value of the invocation       | value of the completion                           |
|---------------------|-------------------------------|---------------------------------------------------|
| `start-partition`   | `"majorities-ring"`, ...      | `{"target": ..., "cut": [[sender, receiver], ...]}` |
| `stop-partition`    | `None`                        | `{"cut": []}`                                     |
| `start-kill`        | `"leader"`, `"minority"`, ... | `{"target": ..., "nodes": ["n1", ...]}`: killed   |
| `start-terminate`   | as for `start-kill`           | the same, and `"exits": {"n1": "exit status 0"}`  |
| `stop-kill`         | `None`                        | `{"nodes": [...]}`: restarted                     |
| `start-pause`       | `"leader"`, `"minority"`, ... | `{"target": ..., "nodes": [...]}`: paused         |
| `stop-pause`        | `None`                        | `{"nodes": [...]}`: resumed                       |
| `start-power`       | `"leader"`, `"minority"`, ... | `{"target": ..., "nodes": [...]}`: powered off    |
| `stop-power`        | `None`                        | `{"nodes": [...]}`: restarted                     |
| `start-silent-kill` | as for `start-kill`           | the same: killed, with their connections open     |
| `start-readdress`   | as for `start-kill`           | the same, and `"addresses": {"n1": [old, new]}`   |
| `start-crash-point` | `["all", "written", "vote"]`  | `{"nodes": [...], "step": ..., "record": ..., ...}` |
| `stop-crash-point`  | `None`                        | `{"nodes": [...], "fell": [...]}`: restarted      |
| `start-syscall`, `-syscall-error` | `["one", "kill", "running"]` | `{"nodes": [...], "call": ..., ...}` |
| their stops         | `None`                        | `{"nodes": [...], "fired": {...}, "missed": [...]}` |
| `start-goroutine`   | `"leader"`, `"all"`, ...      | `{"nodes": [...], "functions": [...], "hold": ...}` |
| `stop-goroutine`    | `None`                        | `{"fired": {...}, "missed": [...]}`               |
| `start-request`     | `"all"`, `"one"`, ...         | `{"nodes": [...], "action": ..., "place": ...}`   |
| `stop-request`      | `None`                        | `{"nodes": [...], "fired": {...}, "missed": [...]}` |
| `start-network`     | `{"links": "all", "lost": 0.1}` | `{"links": [...], "lost": 0.1, ...}`            |
| `start-clock`       | `"one"`, `["all", "drift"]`   | `{"clocks": {"n1": {"offset": ..., "rate": ...}}}` |
| `check-offsets`     | `None`                        | `{"offsets": {"n1": seconds, ...}}`: as measured  |
| `start-disk`        | `["one", "slow"]`             | `{"nodes": [...], "condition": ..., ...}`         |
| `start-membership`  | `["leader", "replace"]`       | `{"nodes": [...], "change": "replace", ...}`      |
| `start-maintenance` | `["one", "compaction"]`       | `{"nodes": [...], "condition": "compaction", ...}` |
| `start-upgrade`     | `"all"`, `"minority"`, ...    | `{"nodes": [...], "to": [...], ...}`: upgraded    |
| `stop-upgrade`      | `None`                        | `{"nodes": [...]}`: downgraded                    |
| `start-processor`, `-memory`, `-descriptors` | `"leader"`, ... | `{"nodes": [...], ...}`: limited   |
| `stop-disk`, and of these three | `None`            | `{"nodes": [...]}`: had exited, and are restarted |
| `stop-network`, `-clock`, `-membership`, `-maintenance` | `None` | `{}`, or what was done meanwhile     |

Completions can have further fields:

    leaders      in a stop: [seconds since the run began, node or None] for each change of leader
    fell         the nodes that reached a crash point
    losses       by node, what a power cut or crash point discarded (`harness.faults.kinds.losses`)
    fired        by node, the system call or the functions at which its fault fired (`worlds.cluster`)
    lacked       the nodes that hit a limit of memory or descriptors
    unwritten    the nodes of a disk fault that have never written to their disks
    restarted    the nodes that were started since the last completion
    members      the certain members, in a run that adds or removes some (`harness.roster`)
    undecided    the node whose addition or removal the system has not confirmed
    unverified   why the run could not verify the fault (`harness.run.injection`)

An invocation may have a completion's value in place of a target. That is how a scenario repeats a fault
exactly. A value that is impossible in this cluster (`nemesis.values`) raises InjectionError.

The `key` of a start and its stop is the fault's identity (`harness.active_faults`), and their events have it
as `fault_id`. Operations of different faults may overlap. `harness.faults.kinds` has the typed form of each
value.

A fault certainly lasts from the completion of its `start-` to the invocation of its `stop-`. The stops after
the main phase (`Package.final_generator`) undo whatever is left, and the last of them is the final heal.

The start of a plan's fault also has its label as `planned fault`, and the seconds by which it came late as
`start delay`. The stop of a partition has the number of packets that it stopped as `dropped`.
"""

from splitbrain.harness.faults.plan import NemesisError
from splitbrain.nemesis.catalogue import list_nemesis_factories, list_unsurvivable_fault_factories
from splitbrain.nemesis.composition import NONE, compose
from splitbrain.nemesis.schedule import FaultTiming
from splitbrain.nemesis.selection import build_package

__all__ = (
    "NONE",
    "FaultTiming",
    "NemesisError",
    "build_package",
    "compose",
    "list_nemesis_factories",
    "list_unsurvivable_fault_factories",
)
