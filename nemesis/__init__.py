"""Faults and their composition.

What the history says of them (both events of a nemesis operation are `info`; the first carries the target
specification, the second what was really done, in full):

| f                   | value of the first            | value of the second                               |
|---------------------|-------------------------------|---------------------------------------------------|
| `start-partition`   | `"majorities-ring"`, ...      | `{"target": ..., "cut": [[sender, receiver], ...]}` |
| `stop-partition`    | `None`                        | `{"cut": []}`                                     |
| `start-kill`        | `"leader"`, `"minority"`, ... | `{"target": ..., "nodes": ["n1", ...]}`: now dead |
| `stop-kill`         | `None`                        | `{"nodes": [...]}`: started again                 |
| `start-pause`       | `"leader"`, `"minority"`, ... | `{"target": ..., "nodes": [...]}`: now stopped    |
| `stop-pause`        | `None`                        | `{"nodes": [...]}`: running again                 |
| `start-power`       | `"leader"`, `"minority"`, ... | `{"target": ..., "nodes": [...]}`: without power  |
| `stop-power`        | `None`                        | `{"nodes": [...]}`: started again                 |
| `start-crash-point` | `["all", "written", "vote"]`  | `{"nodes": [...], "step": ..., "record": ..., ...}` |
| `stop-crash-point`  | `None`                        | `{"nodes": [...], "fell": [...]}`: started again |
| `start-network`     | `{"links": "all", "lost": 0.1}` | `{"links": [...], "lost": 0.1, ...}`            |
| `start-clock`       | `"one"`, `["all", "drift"]`   | `{"clocks": {"n1": {"offset": ..., "rate": ...}}}` |
| `check-offsets`     | `None`                        | `{"offsets": {"n1": seconds, ...}}`: as read      |
| `start-disk`        | `["one", "slow"]`             | `{"nodes": [...], "condition": ..., ...}`         |
| `start-membership`  | `["leader", "replace"]`       | `{"nodes": [...], "change": "replace", ...}`      |
| `start-maintenance` | `["one", "compaction"]`       | `{"nodes": [...], "condition": "compaction", ...}` |
| `start-upgrade`     | `"all"`, `"minority"`, ...    | `{"nodes": [...], "to": [...], ...}`: go over     |
| `stop-upgrade`      | `None`                        | `{"nodes": [...]}`: went back                     |
| `start-processor`, `-memory`, `-descriptors` | `"leader"`, ... | `{"nodes": [...], ...}`: have little |
| `stop-disk`, and of these three | `None`            | `{"nodes": [...]}`: ended by it, started again    |
| `stop-network`, `-clock`, `-membership`, `-maintenance` | `None` | `{}`                                 |

The second of a `stop-` may also say who led meanwhile, as the run loop asked the system: `"leaders"`, a list
of [seconds since the run began, node or None], one for each change. `"fell"` names those who fell into traps,
and `"lacked"` those who ran into a limit of memory or descriptors. A fault of disks has as `"unwritten"` the
nodes that have never written to theirs. Any completion may name the nodes that were `"restarted"` since the
last one, and say why the fault is `"unverified"` (`harness.run.injection`).

An order may also carry what a completion says, in full, in place of a specification: that is how a scenario
repeats exactly what happened. What cannot be done (`harness.faults.values`) is an InjectionError.

A fault surely lasts from the completion of its `start-` to the invocation of its `stop-`. The `stop-`s after
the main phase (`Package.final_generator`) undo whatever is left: the last of them is the final heal.
"""

from splitbrain.nemesis.catalogue import beyond, registry
from splitbrain.nemesis.composition import NONE, Composed, compose, draw, incapable
from splitbrain.nemesis.factory import Factory, NemesisError
from splitbrain.nemesis.schedule import Timing
from splitbrain.nemesis.selection import package

__all__ = (
    "NONE",
    "Composed",
    "Factory",
    "NemesisError",
    "Timing",
    "beyond",
    "compose",
    "draw",
    "incapable",
    "package",
    "registry",
)
