"""What the analysis needs from a history of either workload, lists or registers."""

from __future__ import annotations

from typing import TYPE_CHECKING, ClassVar, NamedTuple, Protocol

if TYPE_CHECKING:
    import numpy as np
    from numpy.typing import NDArray

    from splitbrain.checkers.elle import _findings, cases, graph
    from splitbrain.checkers.elle._guarantees import ObservedVersions
    from splitbrain.checkers.elle.seen import ReadsAndWrites
    from splitbrain.checkers.elle.transactions import Transactions


class Write(NamedTuple):
    """A write whose order relative to other writes of its key may be unknown."""

    micro: int
    transaction: int
    readers: tuple[int, ...]
    """The other transactions that read the write."""


class History(Protocol):
    """The interface of an analysed workload, which `lists.ListAppend` and `registers.RwRegister`
    implement."""

    @property
    def transactions(self) -> Transactions: ...

    @property
    def findings(self) -> _findings.Findings: ...

    @property
    def happened(self) -> NDArray[np.bool_]: ...

    @property
    def ordered(self) -> bool:
        """Whether the reads determine the order of all writes."""

    @property
    def disordered(self) -> str:
        """The anomaly that leaves the order of a key's versions undefined, or ""."""

    inferred_effort: ClassVar[int]
    """How many direct dependencies an inferred one counts as, when the simplest cycle is chosen."""

    explained: ClassVar[bool]
    """Whether the absence of cycles proves that a valid execution exists."""

    @property
    def edges(self) -> int: ...

    @property
    def unfinished(self) -> bool:
        """Whether the inference stopped before it reached a fixed point."""

    def suspect(self, level: int) -> tuple[History, int] | None:
        """Return the part to search for cycles and the lowest level to search, or None if there is no
        cycle."""

    def part(self, which: NDArray[np.bool_]) -> History:
        """Return the analysis of only the selected transactions."""

    def guide(self, level: int) -> graph.Graph:
        """Return the graph that guides the first guess at an order of all writes."""

    def graph(self, level: int) -> graph.Graph: ...

    def unordered(self) -> list[list[Write]]:
        """Return, for each key, the writes whose order may be unknown."""

    def seen(self) -> ReadsAndWrites: ...

    def observed(self) -> ObservedVersions: ...

    def explainer(self) -> cases.Explainer: ...
