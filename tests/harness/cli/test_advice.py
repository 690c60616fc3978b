"""A command that cannot go on names a next step that it has."""

import errno
import json
import shlex

import pytest

from splitbrain.harness import index
from splitbrain.harness.cli import main


def history(path, operations):
    events = [
        {"process": 0, "type": kind, "f": f, "value": None if kind == "invoke" and f == "read" else value}
        for f, value in operations
        for kind in ("invoke", "ok")
    ]
    path.write_text("\n".join(map(json.dumps, events)))
    return str(path)


@pytest.mark.parametrize(
    ("operations", "option"),
    [
        ([("transfer", {"from": 0, "to": 1, "amount": 1}), ("read", {"0": 4, "1": 6})], "--model=bank"),
        ([("acquire", None), ("release", None)], "--model=mutex"),
        ([("txn", [["append", 1, 2]]), ("txn", [["r", 1, [2]]])], "--model=list-append"),
        ([("txn", [["w", 1, 2]]), ("txn", [["r", 1, 2]])], "--model=rw-register"),
        ([("add", 1), ("read", 1)], "--model=counter-bounds"),
        ([("add", 1), ("read", [1])], "--model=set-full"),
        ([("write", 1), ("look at", 1)], "--function=read=look at"),
    ],
    ids=lambda one: one if isinstance(one, str) else "",
)
def test_a_history_that_is_not_judged_gets_the_option_that_judges_it(operations, option, tmp_path, capsys):
    file = history(tmp_path / "h.jsonl", operations)
    main(["check", file])
    out, err = capsys.readouterr()
    assert "Not judged" in out
    assert err.partition("try " if "model" in option else "as in ")[2].startswith(shlex.quote(option))
    assert main(["check", option, file]) == 0
    assert "--model" not in capsys.readouterr().err


def test_index_does_not_advise_an_option_that_it_lacks(tmp_path, monkeypatch, capsys):
    def refuse(*_):
        raise OSError(errno.EROFS, "Read-only file system")

    monkeypatch.setattr(index.updates, "_write_pages", refuse)
    assert main(["index", str(tmp_path)]) == 65
    assert capsys.readouterr().err.endswith("Read-only file system; make it writable, or work on a copy\n")
