"""Derives an image without the nodes' files from its run. A new recording can be crashed at its place."""

from __future__ import annotations

import shutil
from pathlib import Path
from tempfile import TemporaryDirectory

from msgspec.structs import replace

from splitbrain.harness.crash_images import image, validation
from splitbrain.harness.crash_images.history import Maintenance
from splitbrain.harness.crash_images.life import Life
from splitbrain.harness.faults.kinds import MAINTENANCE
from splitbrain.harness.faults.kinds.images import CRASH_IMAGES
from splitbrain.harness.faults.timeline import list_injected_faults
from splitbrain.harness.history import History
from splitbrain.harness.portable import read_runnable_record
from splitbrain.harness.store import paths
from splitbrain.harness.store.run_directory import CRASH_IMAGE


def write_image_without_files(run: Path, symptom: str) -> None:
    """Write the crash.image of a run that began with one. Raises OSError, StoreError and BrokenHistory."""
    history = paths.require_safe_path(run / validation.HISTORY)
    record = replace(read_runnable_record(run), command=[])
    life = _derive_life(History.read(history))
    with TemporaryDirectory() as scratch:
        built = Path(scratch)
        for node in filter(paths.is_file_name, record.nodes):
            (built / "nodes" / node / "data").mkdir(parents=True)
        shutil.copyfile(history, built / validation.HISTORY)
        image.write_header(built, image.Header(record=record, symptom=symptom, life=life, has_files=False))
        image.pack(built, run / CRASH_IMAGE)


def _derive_life(history: History) -> Life | None:
    """Return the maintenance that followed the history's crashes, or None if there was none."""
    after_crashes: list[list[Maintenance]] = []
    for fault in list_injected_faults(history):
        if fault.kind == CRASH_IMAGES.name:
            after_crashes.append([])
        elif fault.kind == MAINTENANCE.name and after_crashes:
            after_crashes[-1].append(Maintenance(fault.record.subject, tuple(fault.nodes)))
    if not any(after_crashes):
        return None
    return Life(maintenance=after_crashes[-1], earlier=after_crashes[0] if after_crashes[1:] else ())
