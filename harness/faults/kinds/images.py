"""`crash-images`: a crash of all nodes that is rebuilt after the run (`harness.crash_images`)."""

from __future__ import annotations

from dataclasses import replace

import msgspec

from splitbrain.harness.faults.kinds.base import FaultKind
from splitbrain.harness.faults.kinds.record import FaultRecord
from splitbrain.harness.faults.wording import format_nodes

DEFAULT_SECONDS = 45.0
"""For how long a run's images are checked."""
NO_IMAGES = "no images"
"""The key, in the details of the verdict `crash-images`, of the reason why a run has none."""

_LOSSES = {
    "all": "every unsynced change was lost",
    "some": "a random part of the unsynced changes was lost",
    "mapped": "only unsynced writes through mmap were lost",
}
_NOUNS = {"create": "creation", "link": "linking", "remove": "removal"}


class DiskChange(msgspec.Struct, frozen=True, omit_defaults=True, gc=False):
    """One call that changed a node's directory `data`."""

    call: str
    path: str
    to: str = ""
    offset: int = 0
    size: int = 0

    def __str__(self) -> str:
        match self.call:
            case "write":
                return f"the write of {self.size:,} bytes to `{self.path}` at offset {self.offset:,}"
            case "resize":
                return f"the resizing of `{self.path}` to {self.size:,} bytes"
            case "rename":
                return f"the rename of `{self.path}` to `{self.to}`"
        return f"the {_NOUNS.get(self.call, self.call)} of `{self.path}`"


class CrashImageRecord(FaultRecord, frozen=True, kw_only=True):
    node: str | None = None
    """The node between whose changes the crash was placed."""
    lost: str | None = None
    """What a power cut took, as a key of `_LOSSES`. None for a kill."""
    last: DiskChange | None = None
    following: DiskChange | None = None
    """The next change in the same directory, or else on the node."""

    def describe_crash(self) -> str:
        """Return a clause that names the last change before the crash, and the next one."""
        nodes = self.aimed_nodes
        verb = "lost power" if self.lost else "were killed" if nodes[1:] else "was killed"
        text = f"{format_nodes(nodes)} {verb}" + " at once" * (len(nodes) > 1)
        if self.last and self.following:
            where = f" on {self.node}" * (len(nodes) > 1)
            text += f", after {self.last}{where} and before {self.following}"
        return f"{text}; {_LOSSES[self.lost]}" if self.lost in _LOSSES else text


def _choose_crash(record: CrashImageRecord) -> FaultKind:
    return _POWER_CUT if record.lost else CRASH_IMAGES


CRASH_IMAGES = FaultKind(
    "crash-images",
    kills=True,
    stop_starts="all",
    victims_known=True,
    depends_on_host=True,
    needs_files=True,
    drawn="on request",
    record_type=CrashImageRecord,
    choose_variant=_choose_crash,
    noun="kill",
    colour="#7f4fbf",
)
_POWER_CUT = replace(CRASH_IMAGES, loses_unsynced=True, noun="power cut")
