"""A result that a file does not record is unknown, and an explicit nil is empty."""

import json
import shutil
from pathlib import Path

import pytest

from splitbrain import IMPOSSIBLE, Model
from splitbrain.checkers.elle.cli import main as elle_py
from splitbrain.checkers.transactions import Transactions
from splitbrain.harness import cli
from splitbrain.harness.history import Op, edn, encode, formats

INPUTS = Path(__file__).parent / "inputs"
VALID, INVALID, UNKNOWN = range(3)
ABSENT = object()


@pytest.fixture
def check(capsys, monkeypatch):
    monkeypatch.setattr(Transactions, "check", lambda self, one: self.as_in_process_checker().check(one))

    def check_path(path, *options):
        return cli.main(["check", *options, str(path)]), "".join(capsys.readouterr())

    return check_path


def without_absent(record):
    return {name: value for name, value in record.items() if value is not ABSENT}


def list_events(operations):
    return [
        without_absent({"process": process[0] if process else 0, "type": type_, "f": f, "value": value})
        for f, argument, result, *process in operations
        for type_, value in (("invoke", argument), ("ok", result))
    ]


def format_json(records):
    return "".join(json.dumps(without_absent(one)) + "\n" for one in records)


def format_csv(operations):
    """A row without its last cell has no result."""
    cells = [
        [*map(str, (one["process"], one["type"], one["f"]))]
        + ([json.dumps(one["value"]).strip('"')] if "value" in one else [])
        for one in list_events(operations)
    ]
    return "process|type|f|value\n" + "".join("|".join(row) + "\n" for row in cells)


FORMATS = {
    "json": lambda operations: format_json(list_events(operations)),
    "edn": lambda operations: "".join(
        edn.dumps({f":{name}": one[name] for name in one}) + "\n" for one in list_events(operations)
    ),
    "csv": format_csv,
    "operations": lambda operations: format_json(
        {"client": 0, "op": f, "input": argument, "output": result, "start": 2 * at + 1, "end": 2 * at + 2}
        for at, (f, argument, result) in enumerate(operations)
    ),
    "porcupine-events": lambda operations: format_json(
        {"ClientId": 0, "Kind": kind, "Id": at, "Value": value}
        for at, (f, argument, result) in enumerate(operations)
        for kind, value in (
            ("call", {"Op": f, "Value": argument}),
            ("return", ABSENT if result is ABSENT else {"Value": result}),
        )
    ),
}
WRITE, ADD = ("write", 1, 1), ("add", 1, 1)
MODELS = {
    "cas-register": (WRITE, ("read", None), 1),
    "kv": (("append", "a", "a"), ("get", None), "a"),
    "counter": (ADD, ("read", None), 1),
    "counter-bounds": (ADD, ("read", None), 1),
    "counter-final": (ADD, ("read", None), 1),
    "set": (ADD, ("contains", 1), True),
    "set-final": (ADD, ("read", None), [1]),
    "set-full": (ADD, ("read", None), [1]),
    "queue": (("enqueue", 1, 1), ("dequeue", None), 1),
    "unordered-queue": (("enqueue", 1, 1), ("dequeue", None), 1),
    "stack": (("push", 1, 1), ("peek", None), 1),
    "priority-queue": (("insert", 1, 1), ("delete-min", None), 1),
    "log": (("append", "a", 0), ("tail", None), 1),
    "delivery": (("enqueue", 1, 1), ("drain", None), [1]),
    "comments": (WRITE, ("read", None), [1]),
    "unique-ids": (("generate", None, 1), ("generate", None), 2),
    "sessions:read-your-writes": (WRITE, ("read", None), 1),
    "bank:10": (("read", None, {"0": 4, "1": 6}), ("read", None), {"0": 4, "1": 6}),
}
"""For each model, an operation, a query, and the query's right result."""


@pytest.fixture
def save(tmp_path):
    def save_operations(*operations, form="json"):
        (path := tmp_path / "history").write_text(FORMATS[form](operations))
        return path

    return save_operations


@pytest.mark.parametrize("model", MODELS)
@pytest.mark.parametrize("form", FORMATS)
def test_an_absent_result_is_neither_blamed_nor_passed(check, save, model, form):
    first, query, right = MODELS[model]
    assert check(save(first, (*query, right), form=form), f"--model={model}")[0] == VALID
    code, output = check(save(first, (*query, ABSENT), form=form), f"--model={model}")
    assert code == UNKNOWN
    assert f"the {query[0]} on line " in output


@pytest.mark.parametrize(
    "model", ["cas-register", "set-final", "queue", "delivery", "sessions:read-your-writes"]
)
@pytest.mark.parametrize("form", FORMATS)
def test_nil_is_empty_and_an_option_says_that_an_absent_result_is_too(check, save, model, form):
    first, query, _ = MODELS[model]
    assert check(save(first, (*query, None), form=form), f"--model={model}")[0] == INVALID
    assert check(save(first, (*query, ABSENT), form=form), f"--model={model}", "--missing=")[0] == INVALID


def test_a_violation_among_the_other_results_stands(check, save):
    operations = WRITE, ("read", None, ABSENT), ("read", None, None)
    assert check(save(*operations))[0] == check(save(*operations), "--model=sessions")[0] == INVALID


def test_a_dequeue_without_a_result_may_have_taken_one_element(check, save):
    start = ("enqueue", 1, 1), ("enqueue", 2, 2), ("dequeue", None, ABSENT)
    assert check(save(*start, ("dequeue", None, 2)), "--model=queue")[0] == UNKNOWN
    assert check(save(*start, ("dequeue", None, None)), "--model=queue")[0] == INVALID


def test_an_update_needs_no_result(check, save):
    assert check(save(("write", 1, ABSENT), ("cas", [1, 2], ABSENT), ("read", None, 2)))[0] == VALID
    assert check(save(("acquire", ABSENT, ABSENT), ("release", ABSENT, ABSENT)), "--model=mutex")[0] == VALID


def test_a_function_of_a_custom_model_has_a_result_if_another_call_has_one(save):
    path = save(("put", 1, True), ("put", 2, ABSENT), ("lock", None, ABSENT, 1))
    history = formats.read_with_options(path, formats.ReadOptions(model_functions=("put", "lock")))
    assert [op.type for op in history.ops[1::2]] == ["ok", "info", "ok"]


class Cache(Model):
    """It has room for two keys, and evicts the one that was used longest ago."""

    functions = frozenset({"put", "get"})
    initial = ()

    def step(self, state, call):
        is_hit = call.argument in state
        if call.f == "get" and not call.may_have_returned(is_hit):
            return IMPOSSIBLE
        others = [key for key in state if key != call.argument]
        return (*others, call.argument)[-2:] if is_hit or call.f == "put" else state


class OwnedLock(Model):
    functions = frozenset({"lock", "get", "unlock"})
    initial = None
    by_process = True

    def step(self, state, call):
        if call.f == "unlock":
            return None if state == call.process else IMPOSSIBLE
        return call.process if call.f == "lock" else state


@pytest.mark.parametrize(("result", "code"), [(True, VALID), (ABSENT, UNKNOWN)])
def test_a_custom_model_is_not_blamed_for_a_read_without_a_result(check, save, result, code):
    read = ("get", 1, result)
    path = save(("put", 1, 1), ("put", 2, 2), read, ("put", 3, 3), ("get", 1, True))
    assert check(path, f"--model={__name__}:Cache")[0] == code
    path = save(("lock", None, None), read, ("unlock", None, None))
    assert check(path, f"--model={__name__}:OwnedLock")[0] == code


@pytest.mark.parametrize("model", ["locks:fencing", "fenced-mutex"])
@pytest.mark.parametrize(("token", "code"), [(6, VALID), (4, INVALID), (ABSENT, UNKNOWN)])
def test_an_absent_fencing_token_is_unknown(check, save, model, token, code):
    holds = [one for held in (5, token, 7) for one in (("acquire", None, held), ("release", None, None))]
    assert check(save(*holds), f"--model={model}")[0] == code


def test_an_access_without_a_result_is_named(check, tmp_path):
    events = list_events([("access", {"user": "u", "mode": "r"}, ABSENT)])
    (path := tmp_path / "history").write_text(format_json(one | {"key": "k"} for one in events))
    code, output = check(path, "--model=permissions")
    assert (code, "the access on line 2 is ok without a result" in output) == (UNKNOWN, True)


@pytest.mark.parametrize("form", FORMATS)
def test_a_written_value_that_resembles_a_step_is_a_value(check, save, form):
    rights, pairs = [["read", "docs"]], [["r", 1], ["g", 1]]
    assert check(save(("write", rights, rights), ("read", None, rights), form=form))[0] == VALID
    for model, add, read in (("set-final", "add", "read"), ("delivery", "enqueue", "drain")):
        path = save(*((add, one, one) for one in pairs), (read, None, pairs), form=form)
        assert check(path, f"--model={model}")[0] == VALID


def test_false_may_be_the_new_value_of_a_cas(check, tmp_path):
    operations = [
        {"f": "write", "value": True},
        {"f": "cas", "expected": True, "value": False},
        {"f": "read", "value": False},
    ]
    (path := tmp_path / "history").write_text(
        format_json(
            one | {"client": 0, "start": 2 * at + 1, "end": 2 * at + 2} for at, one in enumerate(operations)
        )
    )
    assert check(path)[0] == VALID
    path.write_text(
        format_json(one | {"process": 0, "type": type_} for one in operations for type_ in ("invoke", "ok"))
    )
    assert check(path, "--field=old=expected")[0] == VALID


@pytest.mark.parametrize(
    ("text", "code"),
    [
        ("process,type,f,value\n0,invoke,write,1\n0,ok,write,1\n0,invoke,read,\n0,ok,read,\n", INVALID),
        ("process,type,f,value\n0,invoke,write,1\n0,ok,write,1\n0,invoke,read,nil\n0,ok,read,\n", UNKNOWN),
        ("client,op,input,start,end\n0,write,1,1,2\n0,read,,3,4\n", UNKNOWN),
        ("0 :invoke :write 1\n0 :ok :write 1\n0 :invoke :read nil\n0 :ok :read :timed-out\n", UNKNOWN),
        (FORMATS["json"]([WRITE, ("read", None, {"type": "ok"})]), UNKNOWN),
        (FORMATS["json"]([WRITE, ("read", None, {"type": "nil"})]), INVALID),
        (
            FORMATS["json"]([WRITE, ("read", None, 1), ("read", None, 7)]).replace(
                '"value": 7', '"found": false'
            ),
            INVALID,
        ),
        (FORMATS["json"]([("write", ["k", 1], ["k", 1]), ("read", ["k", None], ABSENT)]), UNKNOWN),
    ],
    ids=["empty-cell", "empty-beside-nil", "no-column", "log", "tag", "nil-tag", "not-found", "keyed"],
)
def test_other_ways_to_leave_a_result_out_or_to_state_an_empty_one(check, tmp_path, text, code):
    (path := tmp_path / "history").write_text(text)
    assert check(path)[0] == code


def test_splitbrains_own_json_leaves_out_empty_results(check, tmp_path):
    events = list_events([WRITE, ("read", None, None)])
    (path := tmp_path / "copy").write_bytes(
        b"".join(encode(Op(at, at, **one)) for at, one in enumerate(events))
    )
    code, output = check(path)
    assert (code, "a result that is left out is empty" in output) == (INVALID, True)
    formats.write_json(formats.read(path), exported := tmp_path / "exported.json")
    assert json.loads(exported.read_text())[-1]["value"] is None
    exported.write_text("".join(exported.read_text().rsplit(',"value":null', 1)))
    assert check(exported)[0] == UNKNOWN


# --- Transactions --------------------------------------------------------------------------------------


@pytest.mark.parametrize("form", FORMATS)
@pytest.mark.parametrize(("model", "write"), [("list-append", "append"), ("rw-register", "w")])
def test_a_micro_operation_without_a_result_is_unknown(check, save, capsys, model, write, form):
    first = ("txn", [[write, "x", 1]], [[write, "x", 1]])
    asked = [["r", "x", None], [write, "y", 2]]
    misses_y = ("txn", [["r", "y", None]], [["r", "y", None]])
    for operations, code in (
        ([first, ("txn", asked, asked)], INVALID),
        ([first, ("txn", asked, [["r", "x"], asked[1]])], UNKNOWN),
        ([first, ("txn", asked, ABSENT)], UNKNOWN),
        ([first, ("txn", asked[:1], [["r", "x"]])], UNKNOWN),
        ([first, ("txn", asked, ABSENT), misses_y], INVALID),  # its write has still committed
    ):
        path = save(*operations, form=form)
        for name in (model, "multi-register") if write == "w" else (model,):
            assert check(path, f"--model={name}")[0] == code
        elle_py(["--model", model, str(path)])
        assert capsys.readouterr().out.split()[-1] == {INVALID: "false", UNKNOWN: "unknown"}[code]


@pytest.mark.parametrize("model", ["cas-register", "counter", "set", "set-full"])
def test_elle_py_passes_no_history_that_lacks_a_result(save, capsys, model):
    path = save(WRITE if model == "cas-register" else ADD, ("read", None, ABSENT))
    elle_py(["--model", model, str(path)])
    assert capsys.readouterr().out.split()[-1] == "unknown"


# --- Kafka ---------------------------------------------------------------------------------------------

SENDS = [("send", [["send", "a", at]], [["send", "a", [at, at]]]) for at in range(3)]
ASSIGN = ("assign", ["a"], ["a"])


def poll(*offsets):
    return "poll", [["poll"]], [["poll", {"a": [[at, at] for at in offsets]}]]


@pytest.mark.parametrize("result", [[["poll"]], ABSENT, [["poll", None]]], ids=["step", "field", "nil"])
@pytest.mark.parametrize(("model", "start"), [("kafka", [ASSIGN]), ("kafka:at-least-once", [])])
def test_a_poll_without_a_result_may_have_had_the_skipped_message(check, save, result, model, start):
    path = save(*SENDS, *start, poll(0), ("poll", [["poll"]], result), poll(2))
    assert check(path, f"--model={model}")[0] == (INVALID if result == [["poll", None]] else UNKNOWN)


def test_a_poll_without_a_result_excuses_only_what_it_could_have_read(check, save):
    blind = ("poll", [["poll"]], [["poll"]], 1)
    for operations in (
        [blind, *SENDS, ASSIGN, poll(1, 2)],
        [*SENDS, ("assign", ["b"], ["b"], 1), blind, ASSIGN, poll(1, 2)],
        [*SENDS, blind, ASSIGN, poll(0, 2)],
    ):
        assert check(save(*operations), "--model=kafka")[0] == INVALID
    assert check(save(*SENDS, blind, ASSIGN, poll(0, 1, 2)), "--model=kafka")[0] == VALID


def test_a_poll_without_a_result_may_have_broken_a_promise_of_delivery(check, save):
    assert check(save(*SENDS, poll(0, 1, 2)), "--model=kafka:exactly-once")[0] == VALID
    path = save(*SENDS, poll(0, 1, 2), ("poll", [["poll"]], [["poll"]]))
    assert check(path, "--model=kafka:exactly-once")[0] == UNKNOWN


@pytest.mark.parametrize(
    ("operations", "code"),
    [
        ([("send", 1, [0, 1]), ("poll", None, ABSENT)], VALID),
        ([("send", 1, [0, 1]), ("send", 2, ABSENT)], UNKNOWN),
        ([("send", 1, [0, 1]), ("resume", None, ABSENT)], UNKNOWN),
        ([("send", 1, ABSENT)], UNKNOWN),
    ],
    ids=["poll", "lost-send", "resume", "only-send"],
)
def test_a_keyed_log_passes_only_without_the_results_of_polls(check, tmp_path, operations, code):
    events = list_events([*operations, ("drain", None, {"from": 0, "records": [[0, 1]]}, 1)])
    (path := tmp_path / "history").write_text(format_json(one | {"key": "a"} for one in events))
    found, output = check(path, "--model=kafka")
    assert (found, f"the {operations[-1][0]} on line" in output) == (code, True)


def test_a_final_poll_without_a_result_shows_no_loss(check):
    code, output = check(INPUTS / "final-poll-after-timeout.edn", "--model=kafka")
    assert (code, "line 16" in output) == (UNKNOWN, True)


def test_a_directory_is_read_from_the_history_that_has_the_results(check):
    code, output = check(INPUTS / "maelstrom-run", "--model=kafka")
    assert (code, "history.txt is read instead of history.edn" in output) == (VALID, True)
    code, output = check(INPUTS / "maelstrom-run/history.edn", "--model=kafka")
    assert (code, "history.txt has the same run with more results" in output) == (UNKNOWN, True)


@pytest.mark.parametrize(
    ("old", "new"),
    [("[1 2]]]\n", "[1 3]]]\n"), ("1\t:ok\t:assign", "1\t:fail\t:assign"), ("[0 1] [1 2]]}]]", "")],
    ids=["other-result", "other-outcome", "damaged"],
)
def test_the_history_of_another_run_is_not_read_instead(check, tmp_path, old, new):
    text = shutil.copytree(INPUTS / "maelstrom-run", tmp_path / "run") / "history.txt"
    text.write_text(text.read_text().replace(old, new))
    code, output = check(text.parent, "--model=kafka")
    assert (code, "history.txt" in output) == (UNKNOWN, False)


def test_jepsens_text_has_nil_for_an_absent_value(check, tmp_path):
    (tmp_path / "history.edn").write_text(FORMATS["edn"]([WRITE, ("read", None, ABSENT)]))
    for result, code in (("nil", UNKNOWN), ("1", VALID)):
        text = f"0 :invoke :write 1\n0 :ok :write 1\n0 :invoke :read nil\n0 :ok :read {result}\n"
        (tmp_path / "history.txt").write_text(text)
        assert check(tmp_path)[0] == code
