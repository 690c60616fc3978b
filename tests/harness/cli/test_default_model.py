"""Without --model, `check` takes reads and writes for a register's, unless their values say otherwise."""

import json

import pytest

from splitbrain.harness.cli import main


@pytest.mark.parametrize(
    ("written", "asked", "read", "code", "advice"),
    [
        ([["w", 0, 1]], [["r", 0, None], ["r", 1, None]], [["r", 0, 1], ["r", 1, None]], 2, "long-fork"),
        (1, None, [1], 2, "comments"),
        ([1, 2, 3], None, [4, 5, 6], 1, ""),
        (1, None, 2, 1, ""),
    ],
)
def test_other_workloads_are_not_called_invalid_registers(
    tmp_path, capsys, written, asked, read, code, advice
):
    events = [
        ("invoke", "write", written),
        ("ok", "write", written),
        ("invoke", "read", asked),
        ("ok", "read", read),
    ]
    path = tmp_path / "history.json"
    path.write_text(json.dumps([{"process": 0, "type": t, "f": f, "value": value} for t, f, value in events]))
    assert main(["check", str(path)]) == code
    output = capsys.readouterr()
    assert advice in output.out + output.err
    assert main(["check", "--model=cas-register", str(path)]) == 1
