"""`WorkloadProfile`, with which a workload describes its operations to the rest of the harness."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from importlib import import_module
from typing import Literal

STANDARD_FUNCTIONS = ("read", "write", "cas", "add", "enqueue", "dequeue", "txn")
"""The functions that `WorkloadProfile.acts_like` may name.

`harness.history.standard_functions` knows their values.
"""

_REGISTRY = "splitbrain.workloads"


@dataclass(frozen=True, kw_only=True)
class WorkloadProfile:
    """A description of a workload's operations, for replays, reports, system files and the judge.

    A workload may set it as its class attribute `profile`. Every field is optional:

        profile = WorkloadProfile(
            functions=("put", "get"),
            acts_like={"put": "write", "get": "read"},
            activity="write each key once, and read it back",
        )

    A subclass with another `name` does not inherit the profile, because its operations may differ.
    """

    functions: Sequence[str] = ()
    """The functions of its operations. If a built-in workload lists them, a scenario may have no other."""
    acts_like: Mapping[str, str] = field(default_factory=dict)
    """For each function with a name of its own, the standard one that has the same key, value and effect:
    read, write, cas, add, enqueue, dequeue or txn. The judge can then take a permitted loss out of the
    history, and check the rest."""
    activity: str = ""
    """What the clients do. It completes the sentence "Run clients that ..." in `issue.md`."""
    guarantee: str = ""
    """What a system file promises by naming this built-in workload, as a sentence without its full stop."""
    reads_may_lag: bool = False
    """Whether the promise's consistency level decides how fresh its reads must be."""
    requests: Sequence[str] = ()
    """The requests that it needs in a system file's `[http]` table. The set-up measures the system's capacity
    with them."""
    transaction_write: Literal["w", "append"] | None = None
    """The step with which its transactions write. The set-up tries that step on a user's client."""
    stores_integers: bool = False
    """Whether every value that it reads from a key or a queue must be an integer."""
    drives_application: bool = False
    """Whether it sends a system file's `[operations]`, which may be finished in the background, and ends with
    the file's `[checks]`."""
    stays_in_first_datacenter: bool = False
    """Whether all its data is in the first datacenter. A fault in another one then tests no failover."""
    stores_data: bool = True
    """Whether its promise needs the nodes to keep data. A power cut then misses if they have no files."""
    follows_members: bool = True
    """Whether its clients may move from node to node, as `membership:add` and `membership:remove` need."""

    def __post_init__(self) -> None:
        for name, names in (("functions", self.functions), ("requests", self.requests)):
            if isinstance(names, str):
                raise TypeError(f"`{name}` of a WorkloadProfile must be a list, as in [{names!r}]")
        if not isinstance(self.activity, str):
            raise TypeError(f"`activity` of a WorkloadProfile must be a string, not {self.activity!r}")
        if not isinstance(self.acts_like, Mapping):
            raise TypeError('`acts_like` of a WorkloadProfile must be a dict, as in {"put": "write"}')
        for own, standard in self.acts_like.items():
            if standard not in STANDARD_FUNCTIONS:
                known = ", ".join(STANDARD_FUNCTIONS)
                raise ValueError(f"`acts_like` of {own!r}: no function {standard!r}; there are {known}")
            if self.functions and own not in self.functions:
                raise ValueError(f"`acts_like` names {own!r}; add that to `functions`, or correct it")


def get_profile(workload: object) -> WorkloadProfile:
    """Return the profile of a workload or of its class. It is inherited only together with the name."""
    name, profile = getattr(workload, "name", None), getattr(workload, "profile", WorkloadProfile())
    classes = (workload if isinstance(workload, type) else type(workload)).__mro__
    owner = next((base for base in classes if vars(base).get("profile") is profile), workload)
    return profile if getattr(owner, "name", name) == name else WorkloadProfile()


def find_profile(name: str) -> WorkloadProfile:
    """Return the profile of the built-in workload with this name, or an empty one for any other name.

    Only that workload's module is imported, and never a user's, so the name may come from an untrusted file.
    """
    if (path := _get_class_paths().get(name)) is None:
        return WorkloadProfile()
    module, _, class_name = path.partition(":")
    return get_profile(getattr(import_module(module), class_name))


def iter_profiles() -> Iterator[tuple[str, WorkloadProfile]]:
    """Yield the name and the profile of every built-in workload. This imports each, which is slow."""
    return ((name, find_profile(name)) for name in _get_class_paths())


def _get_class_paths() -> Mapping[str, str]:
    # Workloads depend on the readers of their profiles, so they are looked up by name, like plug-ins.
    paths: Mapping[str, str] = import_module(_REGISTRY).get_workload_class_paths()
    return paths
