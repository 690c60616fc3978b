"""A command that cannot go on names a next step that it has."""

import errno
import json
import shlex

import pytest

from splitbrain.harness.cli import main
from splitbrain.harness.reading import index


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


@pytest.mark.parametrize(
    ("halves", "options"),
    [
        ({"to": 2, "from": 1}, "--field=old=from --field=new=to"),
        ({"a": 1, "b": 2}, "--field=old=a --field=new=b"),
        ({"prev": 1, "value": 2}, "--field=old=prev"),
        ({"value": 1, "swap": 2}, "--field=new=swap"),
    ],
)
@pytest.mark.parametrize("is_whole", [False, True])
def test_the_halves_of_a_cas_get_the_options_that_read_them(halves, options, is_whole, tmp_path, capsys):
    operations = [{"f": "write", "value": 1}, {"f": "cas", **halves}, {"f": "read", "value": 2}]
    records = [
        {"process": 0, **one, **more}
        for at, one in enumerate(operations, 1)
        for more in (
            [{"start": 2 * at, "end": 2 * at + 1}] if is_whole else [{"type": "invoke"}, {"type": "ok"}]
        )
    ]
    (file := tmp_path / "h.jsonl").write_text("\n".join(map(json.dumps, records)))
    assert main(["check", str(file)]) == 65
    assert f"pass {options} if" in capsys.readouterr().err
    assert main(["check", *options.split(), str(file)]) == 0


def test_a_history_without_functions_is_asked_for_their_field(tmp_path, capsys):
    (file := tmp_path / "h.csv").write_text("process,type,value\n0,invoke,1\n0,ok,1\n")
    assert main(["check", str(file)]) == 2
    assert "--field=f=NAME" in capsys.readouterr().err


@pytest.mark.parametrize(("reads", "code"), [([0, 1], 0), ([1, 0], 1), ([], 2)])
def test_a_counter_that_converges_is_judged_by_its_final_reads(reads, code, tmp_path, capsys):
    file = history(tmp_path / "h.jsonl", [("read", 5), ("add", 1), *(("read", one) for one in reads)])
    assert main(["check", "--model=counter-final", file]) == code
    assert main(["check", "--model=counter-bounds", file]) == 1
    assert ("try --model=counter-final" in capsys.readouterr().err) == (code == 0)


def test_a_violation_in_a_file_without_times_names_its_lines(tmp_path, capsys):
    operations = [("send", [["send", "a", [0, 1]]]), ("poll", [["poll", {"a": [[0, 7]]}]])]
    assert main(["check", "--model=kafka", history(tmp_path / "h.jsonl", operations)]) == 1
    out, err = capsys.readouterr()
    assert "the poll of process 0 at line 3 " in out
    assert "on lines 3, 4" in err


def test_index_does_not_advise_an_option_that_it_lacks(tmp_path, monkeypatch, capsys):
    def refuse(*_):
        raise OSError(errno.EROFS, "Read-only file system")

    monkeypatch.setattr(index.updates, "_write_pages", refuse)
    assert main(["index", str(tmp_path)]) == 65
    assert capsys.readouterr().err.endswith("Read-only file system; make it writable, or work on a copy\n")
