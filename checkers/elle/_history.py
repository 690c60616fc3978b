"""What the analysis needs from a history of either workload, lists or registers."""

from __future__ import annotations

from typing import TYPE_CHECKING, ClassVar, NamedTuple, Protocol

if TYPE_CHECKING:
    import numpy as np
    from numpy.typing import NDArray

    from splitbrain.checkers.elle import _findings, cases, graph
    from splitbrain.checkers.elle._guarantees import Observed
    from splitbrain.checkers.elle.seen import Seen
    from splitbrain.checkers.elle.transactions import Transactions


class Write(NamedTuple):
    """A write of which nobody may have seen whether it came before others of its key."""

    micro: int
    transaction: int
    readers: tuple[int, ...]
    """Other transactions that read it."""


class History(Protocol):
    """`lists.ListAppend` or `registers.RwRegister`."""

    @property
    def transactions(self) -> Transactions: ...

    @property
    def findings(self) -> _findings.Findings: ...

    @property
    def happened(self) -> NDArray[np.bool_]: ...

    @property
    def ordered(self) -> bool:
        """Whether reads tell the order of all writes."""

    @property
    def disordered(self) -> str:
        """Why nobody can say which of a key's versions is the newer one, if that is so."""

    inferred_effort: ClassVar[int]
    """How many plain dependencies an inferred one is worth, to a reader."""

    explained: ClassVar[bool]
    """Whether whatever has no cycles has an execution, too."""

    @property
    def edges(self) -> int: ...

    @property
    def unfinished(self) -> bool:
        """Whether less was inferred than can be."""

    def suspect(self, level: int) -> tuple[History, int] | None: ...

    def part(self, which: NDArray[np.bool_]) -> History: ...

    def guide(self, level: int) -> graph.Graph: ...

    def graph(self, level: int) -> graph.Graph: ...

    def unordered(self) -> list[list[Write]]: ...

    def seen(self) -> Seen: ...

    def observed(self) -> Observed: ...

    def explainer(self) -> cases.Explainer: ...
