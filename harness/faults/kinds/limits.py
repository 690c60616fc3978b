"""The kinds `processor`, `memory` and `descriptors`."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace
from typing import ClassVar, Self

from splitbrain.harness.faults.kinds.base import FaultKind
from splitbrain.harness.faults.kinds.narration import Narration
from splitbrain.harness.faults.kinds.record import (
    FaultRecord,
    Nodes,
)

PROCESSOR_SHARE = 0.1
SPARE_MEMORY_MB = 8.0


class LimitRecord(FaultRecord, frozen=True, kw_only=True):
    FROM_STOP = frozenset({"lacked"})
    LIMIT: ClassVar[str] = "few resources"

    lacked: Nodes | None = None
    """The nodes that hit a limit of memory or descriptors."""

    @property
    def has_taken_effect(self) -> bool:
        return super().has_taken_effect if self.lacked is None else bool(self.lacked)

    @property
    def hit_nodes(self) -> Nodes:
        return self.lacked or self.aimed_nodes

    def narrate(self, narration: Narration) -> str | None:
        if not self.nodes:
            return None
        text = f"{narration.name_passive(self.nodes)} limited to {self.LIMIT} {narration.period}"
        if self.lacked is not None:
            text += f"; {Narration().name(self.lacked)} ran into the limit"
        return text + narration.describe_exits()

    def describe_step(self) -> str:
        return f"limit {', '.join(self.aimed_nodes)} to {self.LIMIT}"

    @classmethod
    def explain_misses(cls, records: Sequence[Self]) -> str:
        if not any(one.lacked == () for one in records):
            return ""
        return (
            "No node ran into the limit. A program with a garbage collector asks for more memory only while "
            "its data grows: try --workload=set with a higher --rate and a longer --interval."
        )


class ProcessorRecord(LimitRecord, frozen=True, kw_only=True):
    LIMIT = f"running {PROCESSOR_SHARE:.0%} of the time (SIGSTOP and SIGCONT in quick turns)"


class MemoryRecord(LimitRecord, frozen=True, kw_only=True):
    LIMIT = f"{SPARE_MEMORY_MB:g} MiB of further memory (`prlimit`)"


class DescriptorsRecord(LimitRecord, frozen=True, kw_only=True):
    LIMIT = "the file descriptors that were already open (`prlimit`)"


PROCESSOR = FaultKind(
    "processor",
    stop_starts="named",
    depends_on_host=True,
    needs=frozenset({"little processor"}),
    record_type=ProcessorRecord,
    noun="CPU limit",
)
MEMORY = replace(
    PROCESSOR,
    name="memory",
    restarts="while it lasts",
    safety_only=True,
    drawn="on request",
    needs=frozenset({"little memory"}),
    record_type=MemoryRecord,
    noun="memory limit",
)
DESCRIPTORS = replace(
    MEMORY,
    name="descriptors",
    needs=frozenset({"few descriptors"}),
    record_type=DescriptorsRecord,
    noun="file descriptor limit",
)
