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
    """A history of transactions together with the dependencies that were found between them.

    `lists.ListAppend` and `registers.RwRegister` implement this protocol.
    """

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
        """The name of an anomaly that makes it impossible to order a key's versions, or "" if there is
        none."""

    inferred_effort: ClassVar[int]
    """How many direct dependencies an inferred one counts as, when the simplest cycle is chosen."""

    explained: ClassVar[bool]
    """Whether the absence of cycles proves that a valid execution exists."""

    @property
    def edges(self) -> int: ...

    @property
    def unfinished(self) -> bool:
        """Whether the inference of dependencies hit its work limit, so that some edges may be missing."""

    def suspect(self, level: int) -> tuple[History, int] | None:
        """Return the part of the history that may have cycles, or None if the graph at `level` has none.

        Also return the lowest level at which to search that part. Level 0 has only data dependencies, level 1
        adds process order, and level 2 real-time order.
        """

    def part(self, which: NDArray[np.bool_]) -> History:
        """Return the analysis of only the selected transactions."""

    def guide(self, level: int) -> graph.Graph:
        """Return the dependency graph from which `witness.guess_serial_order` guesses an order of the
        transactions."""

    def graph(self, level: int) -> graph.Graph: ...

    def unordered(self) -> list[list[Write]]:
        """Return, for each key, the writes whose order may be unknown."""

    def seen(self) -> ReadsAndWrites: ...

    def observed(self) -> ObservedVersions: ...

    def explainer(self) -> cases.Explainer: ...
