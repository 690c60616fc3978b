"""Histories out of other checkers' test suites, written down in few characters and judged as
`splitbrain check --model=NAME` judges a file."""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest

from splitbrain.checkers._common.register_columns import FailedCas
from splitbrain.checkers._common.values import INFER_INITIAL
from splitbrain.checkers.catalogue import build_checker_by_name
from splitbrain.checkers.linearizability.linearizable import Linearizable
from splitbrain.harness.history.formats import read
from splitbrain.harness.verdict import Verdict

Judged = Callable[..., Verdict]


@pytest.fixture
def judged(tmp_path: Path) -> Judged:
    """(model, events, initial=, failed_cas=) -> the verdict. Events are parted by semicolons: process, type,
    function and, in EDN, the value: "0 invoke write 1; 0 ok write 1"."""

    def judge(
        model: str, events: str, initial: Any = INFER_INITIAL, failed_cas: FailedCas = "dropped"
    ) -> Verdict:
        lines = []
        for event in filter(None, map(str.strip, events.split(";"))):
            process, type_, f, *value = event.split(maxsplit=3)
            told = value[0] if value else "nil"
            lines.append(f"{{:process {process}, :type :{type_}, :f :{f}, :value {told}}}\n")
        file = tmp_path / "history.edn"
        file.write_text("".join(lines))
        checker = build_checker_by_name(model, initial=initial) or Linearizable(
            model, failed_cas, initial=initial
        )
        return checker.check(read(file))

    return judge
