"""Clients that continue after a timeout, and results that a file states, each beside its nearest twin.

Operations are separated by semicolons, as in "ann write x 1 -> ok". The outcome is `ok` unless it is given.
An outcome of "open" is completed later, by "ann end".
"""

import json

import pytest

from splitbrain import History, Op
from splitbrain.checkers.elle.cli import main as elle_main
from splitbrain.checkers.linearizability.linearizable import Linearizable
from splitbrain.harness.cli import main
from splitbrain.harness.history import encode, formats

VALID, INVALID, UNKNOWN = range(3)


@pytest.fixture
def write(tmp_path):
    def write(operations):
        events, open_ = [], {}
        for operation in operations.split(";"):
            call, _, ending = operation.partition("->")
            process, f, key, value, *_ = (*call.split(), "x", "null", "null")
            if f == "end":
                events.append(open_.pop(process) | {"type": "ok"})
                continue
            event = {"process": process, "f": f, "key": key, "value": json.loads(value.replace("x", "null"))}
            events.append(event | {"type": "invoke", **({"value": None} if f == "read" else {})})
            outcome, *fields = ending.split(maxsplit=1) or ["ok"]
            if outcome == "open":
                open_[process] = event
            else:
                events.append(event | {"type": outcome} | json.loads(fields[0] if fields else "{}"))
        (file := tmp_path / "history.jsonl").write_text("".join(json.dumps(one) + "\n" for one in events))
        return file

    return write


@pytest.fixture
def check(write):
    def check(model, operations, *options):
        return main(["check", f"--model={model}", *options, str(write(operations))])

    return check


# --- Identity


@pytest.mark.parametrize("model", ["owner-mutex", "reentrant-mutex", "fenced-mutex"])
def test_a_client_may_release_what_its_timed_out_acquire_took(check, model):
    assert check(model, "ann acquire -> info; ann release; bob acquire") == VALID
    assert check(model, "ann acquire -> info; eve release; bob acquire") == INVALID
    assert check(model, "ann acquire -> info; bob acquire; bob release; ann release") == VALID


def test_a_hold_ends_with_a_release_after_a_timeout(check):
    held = "ann acquire; ann use x 1 -> info"
    assert check("locks", f"{held}; ann release; bob acquire") == VALID
    assert check("locks", f"{held}; eve release; bob acquire") == INVALID


def test_a_late_release_may_end_the_next_hold(check):
    released = "ann acquire; ann release -> info"
    assert check("locks", f"{released}; ann acquire; bob acquire") == VALID
    assert check("locks", f"{released}; bob acquire; bob release; ann acquire; bob acquire") == INVALID


def test_an_exported_history_keeps_its_clients(write, tmp_path):
    file = write("ann acquire -> info; ann release; bob acquire")
    for target in (tmp_path / "out.edn", tmp_path / "out.json"):
        assert main(["export", str(file), str(target)]) == 0
        assert main(["check", "--model=owner-mutex", "--keyed", str(target)]) == VALID


def test_a_large_file_keeps_its_clients(check):
    history = ";".join(["ann acquire -> info; ann release", *["bob acquire; bob release"] * 5000])
    assert check("owner-mutex", history) == VALID


@pytest.mark.parametrize("guarantee", ["read-your-writes", "pram", "causal"])
def test_a_session_outlasts_a_timeout_but_cannot_rely_on_it(check, guarantee):
    model = f"sessions:{guarantee}"
    assert check(model, "ann write x 1; ann write x 2; ann read y -> info; ann read x 1") == INVALID
    assert check(model, "ann write x 1; ann write x 2 -> info; ann read x 1; ann read x 2") == VALID


def test_a_timed_out_write_follows_only_its_sessions_earlier_ones(check):
    wrote = "ann write x 1; ann write y 1 -> info; ann write z 1"
    assert check("sessions:pram", f"{wrote}; bob read z 1; bob read y null; bob read y 1") == VALID
    assert check("sessions:pram", f"{wrote}; bob read y 1; bob read x null") == INVALID


def test_a_session_of_transactions_outlasts_a_timeout(tmp_path):
    def check(*transactions):
        file = tmp_path / "transactions.jsonl"
        events = (
            {"process": 0, "type": type_, "value": [step]}
            for outcome, step in transactions
            for type_ in ("invoke", outcome)
        )
        file.write_text("\n".join(map(json.dumps, events)))
        return main(["check", "--model=rw-register:strong-session-serializable", str(file)])

    assert check(("ok", ["w", "x", 1]), ("info", ["w", "y", 1]), ("ok", ["r", "x", None])) == INVALID
    assert check(("info", ["w", "x", 1]), ("ok", ["r", "x", None]), ("ok", ["r", "x", 1])) == VALID


# --- Causal consistency


def test_the_clock_does_not_order_unrelated_writes(check):
    assert check("sessions:causal", "ann write x 1; bob write x 2; bob read x 1; ann read x 1") == VALID
    assert check("sessions:causal", "ann write x 1; bob read x 1; bob write x 2; bob read x 1") == INVALID


@pytest.mark.parametrize("model", ["sessions:pram", "sessions:causal"])
def test_readers_may_disagree_on_the_order_of_concurrent_writes(check, model):
    reads = "cat read x 1; cat read x 2; {0} read x 2; {0} read x 1"
    assert check(model, f"ann write x 1; bob write x 2; {reads.format('dan')}") == VALID
    assert check(model, f"ann write x 1; bob write x 2; {reads.format('cat')}") == INVALID
    assert check(model, f"ann write x 1; ann write x 2; {reads.format('dan')}") == INVALID
    numbered = 'ann write x 1 -> ok {"version": 1}; bob write x 2 -> ok {"version": 2}'
    assert check(model, f"{numbered}; {reads.format('dan')}") == INVALID


@pytest.mark.parametrize(
    "between", ["bob read x 1", "ann write y 1; eve read y 1; eve write z 1; bob read z 1"]
)
def test_only_causal_consistency_orders_a_write_after_its_past_for_others(check, between):
    history = f"ann write x 1; {between}; bob write x 2; cat read x 2; cat read x 1"
    assert check("sessions:pram", history) == VALID
    assert check("sessions:causal", history) == INVALID


def test_a_causal_cycle_is_invalid_unless_an_initial_value_explains_it(check, capsys):
    cycle = "ann read y 2; ann write x 1; bob read x 1; bob write y 2"
    assert check("sessions:causal", f"ann write y 20; {cycle}") == INVALID
    assert check("sessions:causal", f"{cycle}; bob write y 3; bob write y 2; bob read y 2") == UNKNOWN
    assert check("sessions:causal", f"{cycle}; bob cas y [2,3]; bob read y 3") == UNKNOWN
    assert "--initial=nil" in capsys.readouterr().out
    assert check("sessions:causal", cycle, "--initial=nil") == INVALID


# --- Mismatches

FALSE = 'ok {"value": false}'


@pytest.mark.parametrize(
    ("ending", "code"),
    [
        (FALSE, INVALID),
        ('fail {"code": "mismatch"}', INVALID),
        ('fail {"error": "mismatch"}', INVALID),
        ("fail", VALID),
        ('fail {"code": "conflict"}', VALID),
        ('ok {"value": false, "error": "no leader"}', VALID),
    ],
)
def test_only_a_stated_mismatch_has_seen_another_value(check, ending, code):
    assert check("cas-register", f"ann write x 1; bob cas x [1,2] -> {ending}; ann read x 1") == code
    assert check("cas-register", f"ann write x 1; bob cas x [3,2] -> {ending}; ann read x 1") == VALID


def test_a_mismatch_in_a_record_of_a_whole_operation_is_judged(tmp_path):
    for old, code in (1, INVALID), (3, VALID):
        (file := tmp_path / "calls.csv").write_text(
            f"client,op,value,old,new,start,end,ok\n0,write,1,,,1,2,true\n0,cas,,{old},2,3,4,false\n"
        )
        assert main(["check", str(file)]) == code


@pytest.mark.parametrize(
    ("before", "after", "code"),
    [
        ("eve write x 1 -> open", "eve end", VALID),
        ("eve write x 1 -> info", "ann read x 1", VALID),
        ("eve write x 2 -> info", "ann read x 2", VALID),
        ("eve write x 2 -> info", "ann read x 1", INVALID),
        ("eve write x 1", "ann read x 1", INVALID),
        ("eve write y 1 -> open", "eve end", INVALID),
    ],
)
def test_only_a_race_with_a_write_excuses_a_mismatch(check, before, after, code):
    history = f"ann write x 1; ann read x 1; {before}; bob cas x [1,3] -> {FALSE}; {after}"
    assert check("cas-register", history) == code
    assert check("cas-register", history, "--failed-cas=dropped") == VALID


def test_a_mismatch_shows_no_initial_value(check, capsys):
    assert check("cas-register", f"bob cas x [7,2] -> {FALSE}; ann write x 1; ann read x 1") == VALID
    assert "began with" not in capsys.readouterr().out


@pytest.mark.parametrize(
    ("before", "valid"),
    [
        ("ann cas y [null,1]", "invalid"),
        ("ann write y 1", "valid"),
        ("ann cas x [null,1]; ann write x null", "valid"),
    ],
)
def test_a_generated_run_judges_an_absent_key_only_if_that_is_safe(write, before, valid):
    history = formats.read(write(f"{before}; bob cas x [null,2] -> {FALSE}"))
    assert Linearizable(is_generated=True).check(history).valid == valid
    assert Linearizable().check(history).valid == "invalid"


def test_a_mismatch_is_found_in_a_large_stored_run(tmp_path):
    ops = [Op(0, 0, "invoke", 0, "write", value=1), Op(1, 1, "ok", 0, "write", value=1)]
    for at in range(2, 5000, 2):
        code = "mismatch" if at == 4000 else "refused"
        ops += [Op(at, at, "invoke", 0, "cas", value=[1, 2]), Op(at + 1, at, "fail", 0, "cas", code=code)]
    (file := tmp_path / "history.jsonl").write_bytes(b"".join(map(encode, ops)))
    History.read(file, keep=True)
    assert Linearizable().check(History.read(file)).evidence[0].accused == 4000


# --- Errors and initial values


def test_an_error_text_is_a_value_only_if_a_client_wrote_it(check, capsys):
    assert check("register", 'ann write x 1; bob read x "TIMEOUT"; bob read x 1') == VALID
    assert check("register", 'ann write x 1; bob read x "garbage"; bob read x 1') == INVALID
    assert check("register", 'ann write x "TIMEOUT"; ann write x 1; bob read x "TIMEOUT"') == INVALID
    assert check("register", 'bob read x "ECONNREFUSED"; ann write x 1; bob read x 1') == VALID
    assert "began with" not in capsys.readouterr().out


def test_a_history_without_an_observation_is_unknown(check, write):
    unread = 'ann write x 1; bob read x "ECONNRESET"'
    assert check("register", unread) == check("consistent-prefix", unread) == UNKNOWN
    assert check("register", f"{unread}; bob read x 1") == VALID
    assert check("cas-register", f"{unread}; bob cas x [1,2] -> info") == UNKNOWN
    assert check("cas-register", f"{unread}; bob cas x [3,2] -> {FALSE}") == VALID
    assert check("kv", 'ann append x "a"; bob get x -> info') == UNKNOWN
    assert elle_main(["-m", "cas-register", str(write(unread))]) == UNKNOWN
    assert Linearizable().check(formats.read(write("ann write x 1"))).valid == "valid"


def test_an_error_text_is_a_value_among_values_like_it(check):
    torn = 'ann write x "{0}"; bob read x "{0}"; bob read x "failed:di"'
    assert check("register", torn.format("failed:disk")) == INVALID
    assert check("register", torn.format("failed:disk"), "--type=info=failed:di") == VALID
    assert check("register", torn.format("done")) == VALID


@pytest.mark.parametrize(
    ("first", "written", "last", "code"),
    [
        ("unavailable", "up", "unavailable", INVALID),
        ("down", "up", "unavailable", VALID),
        ("unavailable", "v1", "unavailable", VALID),
        ("timeout", "up", "timeout", VALID),
        ("ECONNREFUSED", "up", "ECONNREFUSED", VALID),
    ],
)
def test_a_word_that_is_read_first_may_be_the_initial_value(check, first, written, last, code):
    rest = f'ann write x "{written}"; bob read x "{written}"; bob read x "{last}"'
    assert check("register", f'ann write y "{written}"; bob read x "{first}"; {rest}') == code


@pytest.mark.parametrize(
    ("error", "read", "code"),
    [
        ("timeout", 2, UNKNOWN),
        ("timeout", 3, INVALID),
        ("no leader", 2, INVALID),
        ("connect timeout", 2, INVALID),
    ],
)
def test_a_violation_may_not_depend_on_a_failed_timeout(check, error, read, code):
    failure = json.dumps({"error": error})
    assert check("register", f"ann write x 1; ann write x 2 -> fail {failure}; ann read x {read}") == code


def test_the_condition_of_a_pass_follows_its_claim(check, capsys):
    assert check("register", "ann read a 130; ann write b 1; ann write b 2 -> fail") == VALID
    assert "fit one sequential order, if key a began with 130, which" in capsys.readouterr().out


def test_a_reentrant_hold_is_not_called_unreleased(check, capsys):
    acquire = 'acquire -> ok {"value": "n1"}'
    assert check("reentrant-mutex", f"ann {acquire}; ann {acquire}; ann release; bob {acquire}") == INVALID
    told = capsys.readouterr().out
    assert "fewer than the 2 times" in told and "token" not in told
