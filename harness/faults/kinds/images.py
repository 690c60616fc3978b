"""`crash-images`: a crash of all nodes that is rebuilt after the run (`harness.crash_images`)."""

from __future__ import annotations

from dataclasses import replace

import msgspec

from splitbrain.harness.faults.kinds.base import FaultKind
from splitbrain.harness.faults.kinds.narration import Narration, quote_path
from splitbrain.harness.faults.kinds.record import FaultRecord

DEFAULT_SECONDS = 45.0
"""For how long a run's images are checked."""

_LOSSES = {
    "all": "every unsynced change was lost",
    "some": "a random part of the unsynced changes was lost",
    "mapped": "only unsynced writes through mmap were lost",
}
_FILES_SHOWN = 3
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
                return (
                    f"the write of {self.size:,} bytes to {quote_path(self.path)} at offset {self.offset:,}"
                )
            case "resize":
                return f"the resizing of {quote_path(self.path)} to {self.size:,} bytes"
            case "rename":
                return f"the rename of {quote_path(self.path)} to {quote_path(self.to)}"
            case "replace":
                return f"the rename of {quote_path(self.path)} over {quote_path(self.to)}"
        return f"the {_NOUNS.get(self.call, self.call)} of {quote_path(self.path)}"


class CrashImageRecord(FaultRecord, frozen=True, kw_only=True):
    node: str | None = None
    """The node between whose changes the crash was placed."""
    lost: str | None = None
    """What a power cut took, as a key of `_LOSSES`. None for a kill."""
    damaged: tuple[str, ...] | None = None
    """The files that lost unsynced data on any node."""
    last: DiskChange | None = None
    following: DiskChange | None = None
    """The next change in the same directory, or else on the node."""

    def narrate(self, narration: Narration) -> str:
        nodes = self.aimed_nodes
        if self.lost:
            text = f"{narration.name_subject(nodes)} lost power"
        else:
            text = f"{narration.name_passive(nodes)} killed (SIGKILL)"
        text += " at once" * (len(nodes) > 1)
        if self.last and self.following:
            where = f" on {self.node}" * (len(nodes) > 1)
            text += f" after {self.last}{where} and before {self.following}"
        text += ", and restarted" + (f"; {_LOSSES[self.lost]}" if self.lost in _LOSSES else "")
        if self.damaged:
            text += f", including data of {', '.join(map(quote_path, self.damaged[:_FILES_SHOWN]))}"
            text += f" and {len(self.damaged) - _FILES_SHOWN} more" * (len(self.damaged) > _FILES_SHOWN)
        return text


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
