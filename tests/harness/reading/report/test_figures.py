"""Charts are written without Bokeh's Python models, which have the last word on what BokehJS can read."""

from __future__ import annotations

import subprocess
import sys
from pathlib import Path
from typing import Any, cast

import pytest

from splitbrain.harness.reading import report
from splitbrain.harness.reading.report import charts


@pytest.mark.parametrize("nodes", [5, 40])
def test_bokeh_knows_every_model_and_each_of_its_attributes(
    synthetic: Any, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, nodes: int
) -> None:
    """Forty nodes have a line each in the chart of membership, five have one for each observer."""
    from bokeh.document import Document  # it loads every model there is: only whoever runs this test waits

    written: list[dict[str, Any]] = []
    document = charts.build_bokeh_document

    def listened(*about: Any, **named: Any) -> dict[str, Any]:
        written.append(document(*about, **named))
        return written[-1]

    monkeypatch.setattr(charts, "build_bokeh_document", listened)
    report.write(synthetic(500, nodes=nodes).write(tmp_path))
    read = Document.from_json(cast(Any, written[0]))
    names = ["faults", "timeline", "latency", "quantiles", "rate", "membership"]
    assert [root.name for root in read.roots] == names


def test_a_report_needs_none_of_them(synthetic: Any, tmp_path: Path) -> None:
    """To import them takes longer than many a run."""
    directory = synthetic(50).write(tmp_path)
    code = (
        "import sys; from pathlib import Path; from splitbrain.harness.reading import report; "
        f"report.write(Path({str(directory)!r})); print('bokeh' in sys.modules)"
    )
    done = subprocess.run([sys.executable, "-c", code], capture_output=True, text=True, check=True)
    assert done.stdout == "False\n"
