"""Problems and completions carry codes, so that no result depends on the words of a message."""

import asyncio
import io
import socket
import sys

import pytest
from msgspec.structs import replace

from splitbrain.checkers.total_availability import TotalAvailability
from splitbrain.harness import assembly, checker_assembly, options, store
from splitbrain.harness.errors import Disconnected, ErrorCode, Indeterminate, Refused
from splitbrain.harness.execution import Destination, TestSupervisor, run_in_store
from splitbrain.harness.history import UNSUPPORTED, History, Op
from splitbrain.harness.history.op import decode
from splitbrain.harness.options import resolve
from splitbrain.harness.reading.report.findings import locate_failures
from splitbrain.harness.reading.report.formatting import build_headline
from splitbrain.harness.reading.results import write_results_and_report
from splitbrain.harness.run.checking import check_history_and_decide_outcome
from splitbrain.harness.runner import Run
from splitbrain.harness.scenarios.scenario import compute_failure_signature
from splitbrain.harness.store import ProblemRecord
from splitbrain.harness.store.signatures import list_failure_signatures
from splitbrain.harness.store.upgrade.messages import derive_problem_fields
from splitbrain.harness.suite.run import record_outcome
from splitbrain.harness.worlds import SetupError
from splitbrain.harness.worlds.real import client_proxy


class NumberedRefusal(Refused):
    @property
    def code(self):
        return 7


def test_completions_record_the_code_and_the_status(bench):
    cases = [
        (Refused("held", code=ErrorCode.CONFLICT, status=409), "conflict", 409),
        (Indeterminate("lost", status="08006"), "indeterminate", "08006"),
        (Refused("the value was not 3"), "refused", None),
        (Refused(UNSUPPORTED, code="own"), "own", None),
        (NumberedRefusal("no"), "refused", None),
        (TimeoutError(), "timeout", None),
    ]
    errors = [error for error, *_ in cases]

    async def perform(kv, operation):
        if errors:
            raise errors.pop(0)

    bench.workload.perform = perform
    _, history = bench.drive()
    assert [(op.code, op.status) for op in history.ops if op.error] == [case[1:] for case in cases]


def test_a_client_that_cannot_work_ends_the_run(bench):
    async def perform(kv, operation):
        raise SetupError("the program is broken")

    bench.workload.perform = perform
    result, history = bench.drive()
    assert result.problems[0].kind == "harness"
    assert len(history.operations) <= bench.test.concurrency


class RaisingClient:
    async def fail(self, kind):
        raise kind("no", code="own", status=409)


def test_codes_cross_the_client_proxy(tmp_path):
    async def call():
        ours, theirs = socket.socketpair()
        with theirs:
            command = sys.executable, "-m", client_proxy.MODULE, str(theirs.fileno())
            process = await asyncio.create_subprocess_exec(*command, pass_fds=[theirs.fileno()])
        host = await client_proxy.ClientHostConnection.from_socket(ours, tmp_path / "log")
        try:
            client = await host.create_client(RaisingClient, ())
            for kind in (Refused, Disconnected, Indeterminate):
                with pytest.raises(kind) as raised:
                    await client.fail(kind)
                assert (raised.value.code, raised.value.status) == ("own", 409)
        finally:
            host.close()
            await process.wait()

    asyncio.run(call())


def test_the_number_in_a_foreign_history_is_no_error_code():
    line = b'{"index":0,"time":0,"type":"fail","process":0,"f":"read","error":"down","code":503,"status":{}}'
    assert decode(line).error_code is None


@pytest.mark.parametrize(("code", "expected"), [("mismatch", "valid"), ("refused", "invalid")])
def test_a_refusal_is_excused_by_its_code(code, expected):
    ops = [Op(0, 0, "invoke", 0, "read"), Op(1, 1, "fail", 0, "read", error="mismatch of terms", code=code)]
    assert TotalAvailability((ErrorCode.MISMATCH,)).check(History(ops)).valid == expected


@pytest.fixture(scope="module")
def run(tmp_path_factory):
    """A simulated run with kills, whose scenario cannot be written."""
    parsed = options.parse_options(["--world=sim", "--nodes=3", "--time-limit=8", "--rate=20", "--seed=1"])
    record = resolve.build_test_record(parsed, "register", "kill")
    test, terminal = assembly.build_test(record), io.StringIO()
    directory, _ = run_in_store(
        Run(record, test, resolve.build_world(parsed)),
        Destination(
            tmp_path_factory.mktemp("store"), lambda directory: (directory / "scenario.json").mkdir()
        ),
        TestSupervisor(terminal),
    )
    return test, directory, terminal.getvalue()


@pytest.mark.parametrize(
    "problem",
    [
        None,
        ("crash", "n2 ended on its own: exit status 2 (log: x) n2| panic: index 3"),
        ("violation", "Leader Completeness: n3 lacks an entry (seen on n1)"),
        ("violation", "event 12: Stale read on key r3, as the read says"),
        ("recovery", "n1 did not serve"),
        ("crowded", "the processors were saturated"),
        ("injection", "nft: permission denied"),
    ],
)
def test_rewording_changes_no_outcome_or_signature(problem, run):
    test, directory, _ = run

    def judge(ops, problems):
        history = History(ops)
        results = check_history_and_decide_outcome(
            history, checker_assembly.build_in_process_checkers(test), problems
        )
        return (
            results.outcome,
            [verdict.valid for verdict in results.verdicts],
            list_failure_signatures(results),
            compute_failure_signature(results),
            build_headline(results)[0],
            [(one.headline, one.nodes) for one in locate_failures(history, results, ())],
        )

    ops = list(History.read(directory / "history.jsonl").ops)
    assert {"mismatch", "no-connection"} <= {op.code for op in ops}
    problems = (
        [ProblemRecord(kind=problem[0], message=problem[1], at=1.0, **derive_problem_fields(*problem))]
        if problem
        else []
    )
    assert judge(ops, problems) == judge(
        [replace(op, error=op.error and "other words") for op in ops],
        [replace(one, message="other words") for one in problems],
    )


def test_a_scenario_that_cannot_be_written_gives_a_warning(run):
    _, directory, printed = run
    assert f"warning: cannot write {directory / 'scenario.json'}" in printed


def test_the_terminal_and_the_report_say_what_was_tested(run):
    _, directory, _ = run
    results = replace(store.read_results(directory), tested=["Writes."], untested=["The <cas>."])
    properties = []
    record_outcome(properties, "run", directory, results)
    assert {"tested: Writes.", "not tested: The <cas>."} <= set(properties[-1][1][2])
    write_results_and_report(directory, results)
    page = (directory / "report.html").read_text()
    assert "<li>Writes.</li>" in page and "<li>The &lt;cas&gt;.</li>" in page
