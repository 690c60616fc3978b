"""What the analysis needs from a history of either workload, lists or registers."""

from __future__ import annotations

from typing import TYPE_CHECKING, ClassVar, NamedTuple, Protocol

if TYPE_CHECKING:
    import numpy as np
    from numpy.typing import NDArray

    from splitbrain.checkers.elle import _findings, cases, graph
    from splitbrain.checkers.elle._guarantees import ObservedVersions
    from splitbrain.checkers.elle.seen import ReadSources
    from splitbrain.checkers.elle.transactions import Transactions


class Write(NamedTuple):
    """One write of a key, with the transaction that made it and the transactions that read it.

    The module `orders` searches for an order of these writes that causes no dependency cycle.
    """

    micro: int
    transaction: int
    readers: tuple[int, ...]
    """The other transactions that read the write."""


class HistoryWithDependencies(Protocol):
    """A history of transactions together with the dependencies that were found between them.

    `lists.ListAppendHistory` and `registers.RwRegisterHistory` implement this protocol.
    """

    @property
    def transactions(self) -> Transactions: ...

    @property
    def findings(self) -> _findings.NonCycleAnomalyTable: ...

    @property
    def happened(self) -> NDArray[np.bool_]:
        """A mask of the transactions that are known to have committed.

        Those are the `ok` transactions, and those of unknown outcome that wrote a value which was read.
        """

    @property
    def ordered(self) -> bool:
        """Whether the reads determine the order of all writes."""

    @property
    def disordered(self) -> str:
        """The anomalies found that leave the order of a key's writes undefined, as text for a message.

        An example is "incompatible-order and garbage-read". The text is empty if there are none.
        """

    inferred_effort: ClassVar[int]
    """How many direct dependencies an inferred one counts as, when the simplest cycle is chosen."""

    explained: ClassVar[bool]
    """Whether the absence of cycles proves that a valid execution exists."""

    @property
    def dependency_count(self) -> int:
        """The number of dependencies between transactions that the history shows."""

    @property
    def unfinished(self) -> bool:
        """Whether the inference of dependencies hit its work limit, so that some edges may be missing."""

    def narrow_to_cycle_candidates(self, level: int) -> tuple[HistoryWithDependencies, int] | None:
        """Narrow the history down to the transactions that must be searched for dependency cycles.

        `level` selects the dependency graph: 0 has only data dependencies, 1 adds process order, and 2 adds
        real-time order. Return None if that graph has no cycle. Otherwise return the narrowed history, and
        the lowest level whose graph should be searched.
        """

    def select_transactions(self, which: NDArray[np.bool_]) -> HistoryWithDependencies:
        """Return a new history that has only the transactions in the mask `which`."""

    def build_graph_for_guessing_serial_order(self, level: int) -> graph.Graph:
        """Return the dependency graph to use for guessing a serial order (`witness.guess_serial_order`)."""

    def build_dependency_graph(self, level: int) -> graph.Graph:
        """Return the dependency graph, with process order if `level` is 1, or real-time order if it is 2."""

    def list_unordered_writes(self) -> list[list[Write]]:
        """Return the writes whose relative order the reads may not reveal, grouped by key."""

    def find_read_sources(self) -> ReadSources:
        """Return which transaction each read got its value from, and each transaction's last write of each
        key."""

    def find_observed_versions(self) -> ObservedVersions:
        """Return the version that each read saw, and what the reads prove about the order of versions."""

    def make_edge_explainer(self) -> cases.EdgeExplainer: ...
