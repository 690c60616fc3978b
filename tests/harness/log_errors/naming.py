"""Names a crash from its log."""

import io
from pathlib import Path

from splitbrain.harness.log_errors.causes import find_cause
from splitbrain.harness.store.upgrade.crash_names import add_former_names

ABORT, FAILURE = "killed by SIGABRT", "exit status 1"
HERE = Path(__file__).parent

STORED = HERE.parent / "store" / "releases" / "format-4"


def explain(text, status, *, has_former_names=False):
    log, is_sidecar = io.BytesIO(text.encode()), lambda line: False
    error = find_cause(log, 0, status, "n1", ["n1"], is_sidecar).error
    return add_former_names(error, log, 0, status, ["n1"], is_sidecar) if has_former_names else error
