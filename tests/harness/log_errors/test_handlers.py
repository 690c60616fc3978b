"""The names of crashes that a signal handler has logged."""

import msgspec
import pytest

from splitbrain.harness.store import Results
from splitbrain.harness.store.signatures import shows_symptom
from tests.harness.log_errors.naming import ABORT, STORED, explain

SEGV = "killed by SIGSEGV"


def format_log(*before, signal=6, frames=("abort", "Store::Log::append()")):
    handler = [
        "########## Summary ############",
        f"(version 1.2.3) (from thread 71) Received signal {signal}",
        "Signal description: Aborted" if signal == 6 else "Signal description: Segmentation fault",
        "",
        "Stack trace: 0x00007f0000001000 0x00007f0000002000",
        *(
            f"{at}. {one} @ 0x0000000010003000"
            for at, one in enumerate(["?", *frames, "Store::Pool::work()"])
        ),
        "Please send this log to the developers.",
    ]
    lines = ["<Information> Server: Ready.", *before, *(f"<Fatal> Daemon: {one}" for one in handler)]
    return "".join(f"2026.01.05 10:00:01.100000 [ 71 ] {{}} {line}\n" for line in lines)


@pytest.mark.parametrize(
    ("before", "words", "previous"),
    [
        (
            ["<Fatal> Log: The sum differs at 513"],
            ", Log: The sum differs at",
            "Daemon: Signal description: Aborted",
        ),
        (
            ["<Fatal> : Logical error: 'Entry 28 came early'."],
            ", Logical error: Entry came early",
            "Logical error",
        ),
        (["<Fatal> : Logical error: 'key's type is wrong'"], ", Logical error: key's type is wrong", None),
        (["<Fatal> : Logical error: 'apple'"], ", Logical error", "Logical error"),
        (
            ["<Error> Raft: the thread gave up"],
            ", Raft: the thread gave up",
            "Daemon: Signal description: Aborted",
        ),
        (["<Fatal> Log: a gap", "<Error> Raft: a peer left"], ", Log: a gap", None),
        (["<Fatal> Log: a gap", "<Trace> Daemon: Received signal 6"], ", Log: a gap", None),
        (["<Error> Raft: a peer left", *["<Information> Server: A request."] * 9], "", None),
        ([], "", "Daemon: Signal description: Aborted"),
    ],
)
def test_a_crash_has_the_message_before_the_handler_and_the_first_own_frame(before, words, previous):
    error = explain(format_log(*before), ABORT, has_former_names=True)
    assert error.name == f"{ABORT}{words} (in Store::Log::append)"
    assert "Store::Pool::work" in error.excerpt
    if previous:
        assert error.previous_name == f"{ABORT}, {previous}"


def test_the_helpers_that_abort_are_not_blamed():
    helpers = ["Store::abortOnFailedCheck()", "Store::handle_code()", "Store::Exception::Exception(int)"]
    assert explain(format_log(frames=[*helpers, "Store::Txn::abort()"]), ABORT).frame == "Store::Txn::abort"


def test_an_unrelated_error_does_not_name_a_segmentation_fault():
    errors = [explain(format_log(*before, signal=11), SEGV) for before in ([], ["<Error> Raft: a peer left"])]
    assert errors[0].name == errors[1].name
    assert errors[0].frame == "Store::Log::append"


@pytest.mark.parametrize(
    ("text", "name"),
    [
        (
            "E0109 10:49:37.9 1 log.cc:7] the index is torn\n*** Aborted at 1700000000 (unix time) ***\n"
            "*** SIGABRT (@0x3e8) received by PID 7; stack trace: ***\n    @     0x7f3a00001000 abort\n"
            "    @     0x562200001000 store::Log::Open()\n",
            f"{ABORT}, the index is torn (in store::Log::Open)",
        ),
        (
            "[ERROR] the index is torn\n[ERROR] stored got signal 6 ;\nThis may be a bug.\n"
            "./s(on_crash+0x49)[0x5622]\n/lib/libc.so.6(abort+0xd3)[0x7f3a]\n./s(_ZN5store4openEv+0x10)[0x5623]\n",
            f"{ABORT}, the index is torn (in store::open)",
        ),
    ],
    ids=["glog", "backtrace"],
)
def test_the_rule_holds_for_other_handlers(text, name):
    assert explain(text, ABORT).name == name


@pytest.mark.parametrize("status", ["exit status 1", ABORT])
def test_the_report_of_a_child_does_not_name_a_later_exit(status):
    text = format_log() + "[INFO] started a new child\n[FATAL] the lease was lost\n"
    assert explain(text, status).name == f"{status}, the lease was lost"


def test_a_script_of_release_0_4_0_recognizes_the_crash():
    results = msgspec.json.decode((STORED / "verdicts.json").read_bytes(), type=Results)
    crash = next(one for one in results.problems if one.kind == "crash")
    crash.error, old = (
        explain(format_log(), ABORT, has_former_names=True),
        f"{ABORT}, Daemon: Signal description: Aborted",
    )
    assert shows_symptom(results, f"An agent crashed: {old}")
    assert not shows_symptom(results, f"An agent crashed: {ABORT}, Logical error")
