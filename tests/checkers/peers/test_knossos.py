"""The histories that Knossos publishes, if SPLITBRAIN_HISTORIES has a copy of its `data` as `knossos/`."""

import os
from pathlib import Path

import pytest

from splitbrain.checkers._common.values import INFER_INITIAL
from splitbrain.checkers.linearizability.linearizable import Linearizable
from splitbrain.harness.history.formats import read

RECORDED = Path(os.environ.get("SPLITBRAIN_HISTORIES", ".")) / "knossos"


@pytest.mark.skipif(not RECORDED.is_dir(), reason="no knossos/ where SPLITBRAIN_HISTORIES points to")
@pytest.mark.parametrize(
    ("folder", "expected"),
    [
        ("cas-register/good", "valid"),
        ("cas-register/bad", "invalid"),
        ("multi-register/good", "valid"),
        ("mutex/bad", "invalid"),
    ],
)
def test_recorded_histories_get_the_verdict_of_their_folder(folder: str, expected: str) -> None:
    files = sorted((RECORDED / folder).glob("*.edn"))
    assert files
    for file in files:
        verdict = Linearizable(folder.partition("/")[0], initial=INFER_INITIAL).check(read(file))
        nothing = verdict.summary.startswith("There is nothing to judge")
        assert verdict.valid == ("unknown" if nothing else expected), (file, verdict.summary)
