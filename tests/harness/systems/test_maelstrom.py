"""Programs in Maelstrom's protocol: they get what Maelstrom gives them, and their bugs are found."""

from __future__ import annotations

import asyncio
import subprocess
import sys
from pathlib import Path
from types import SimpleNamespace
from typing import Any
from unittest.mock import AsyncMock

import pytest

from splitbrain.checkers.counter import Counter
from splitbrain.checkers.set_full import SetFull
from splitbrain.harness.campaigns.shrinking.shrink import shrink
from splitbrain.harness.history import History, Op
from splitbrain.harness.scenarios.scenario import Fault, read, run_scenario
from splitbrain.harness.scenarios.script import Invocation
from splitbrain.harness.store import Results, protocol_trace, read_results
from splitbrain.harness.systems.clients import Indeterminate, Refused
from splitbrain.harness.systems.maelstrom.client import MaelstromClient
from splitbrain.harness.systems.maelstrom.journal import MessageJournal, RelayClock
from splitbrain.harness.systems.maelstrom.services import BuiltInServices
from splitbrain.harness.systems.maelstrom.settings import Settings
from splitbrain.harness.worlds import SetupError
from splitbrain.workloads.echo import EchoChecker
from tests.support.maelstrom import STRICT, real, scenario

EXAMPLES = Path(__file__).parents[3] / "docs" / "examples" / "glomers"


def history(*rows: tuple[int, str, int, str, Any]) -> History:
    """Second, type, process, function, value."""
    return History(
        [
            Op(index=index, time=second * 10**9, type=kind, process=process, f=f, value=value, key="k")  # type: ignore[arg-type]
            for index, (second, kind, process, f, value) in enumerate(rows)
        ]
    )


def run(store: Path, agent: str, *options: str) -> Results:
    command = [sys.executable, "-m", "splitbrain.harness.cli", "test", "--system=maelstrom", "--nodes=3"]
    subprocess.run(
        [*command, f"--agent={agent}", f"--store={store}", *options],
        cwd=EXAMPLES,
        capture_output=True,
        check=False,
    )
    return read_results((store / "latest").resolve())


@real
def test_messages_that_are_told_once_are_lost_where_a_link_was_cut(tmp_path: Path) -> None:
    options = "--workload=set", "--nemesis=partition:halves", "--time-limit=5", "--setting=convergence=2"
    results = run(tmp_path, "./node.py", *options)
    assert results.outcome == "invalid" and "Replicas did not converge" in results.summary, results
    steps = protocol_trace.read(tmp_path / "latest")
    assert any(step.says.startswith("gossip") and step.arrived is None for step in steps)
    assert any(step.says.startswith("gossip") and step.arrived is not None for step in steps)
    assert {step.to for step in steps if step.says.startswith("topology ")} == {"n1", "n2", "n3"}
    assert read(tmp_path / "latest" / "scenario.json").world == "netns"


@real
@pytest.mark.nightly
def test_a_register_without_cas_is_judged_and_the_verdict_says_what_was_not_tested(tmp_path: Path) -> None:
    results = run(
        tmp_path,
        f"{sys.executable} register.py --forward-reads",
        "--workload=register",
        "--time-limit=3",
        "--setting=availability=total",
    )
    assert results.outcome == "valid", results
    assert (
        "The system has no cas: only the other operations were tested."
        in (tmp_path / "latest" / "report.html").read_text()
    )


@real
@pytest.mark.alone
def test_a_failure_of_real_processes_shrinks_to_its_evidence(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(
        "splitbrain.harness.campaigns.shrinking.shrink.STEP_SECONDS", 1.0
    )  # for slow machines
    noise = [Invocation(n / 20, 2, "read", "r1") for n in range(20)]
    stale = [Invocation(0.5, 0, "write", "r0", 1), Invocation(1.5, 1, "read", "r0")]
    stale += [Invocation(1.8, 0, "write", "r0", 2), Invocation(2.0, 0, "read", "r0")]
    cut = Fault(0.0, "start-partition", {"cut": [["n1", "n2"]]})
    large = scenario(
        "register", EXAMPLES / "register.py", operations=noise + stale, faults=[cut], time_limit=2.2
    )
    small = shrink(large, runs_max=2)
    assert [(one.f, one.key) for one in small.operations] == [("write", "r0"), ("read", "r0"), ("read", "r0")]
    result = run_scenario(small)
    assert (result.shown, result.evidence.details["kind"]) == ("invalid: linearizable", "Stale read")


@real
@pytest.mark.parametrize(("service", "outcome"), [("lin-kv", "valid"), ("lww-kv", "invalid")])
@pytest.mark.nightly
def test_logs_need_a_linearizable_service(service: str, outcome: str, tmp_path: Path) -> None:
    options = "--workload=kafka", "--time-limit=5", "--setting=convergence=0.1", "--seed=1"
    results = run(tmp_path, f"{sys.executable} kafka.py {service}", *options)
    assert results.outcome == outcome, results


@real
def test_early_and_large_messages_arrive_also_at_n0() -> None:
    results = run_scenario(scenario("echo", STRICT, "n0", extra={"first": "n0"})).results
    assert results.outcome == "valid", results


@real
@pytest.mark.parametrize(
    ("mistake", "told"),
    [
        ("n0", "add --setting=first=n0"),
        ("type", "its type must be echo_ok or error"),
        ("field", "the field `echo` is missing"),
        ("in_reply_to", "set it to the request's msg_id"),
        ("line", "printed a line over the limit of 64 MiB: write one message per line"),
        ("deep", "nested over the limit of 128 levels"),
        ("number", "over the limit of 4,300 digits: send it as a string"),
    ],
)
def test_a_mistake_in_the_protocol_is_told_with_its_remedy(mistake: str, told: str) -> None:
    results = run_scenario(scenario("echo", STRICT, mistake)).results
    assert results.outcome == "setup failed" and results.summary.endswith(told), results


@real
def test_a_program_that_crashes_because_it_counts_from_n0_gets_the_option() -> None:
    results = run_scenario(scenario("echo", STRICT, "counts")).results
    assert results.outcome == "setup failed" and "--setting=first=n0" in results.summary, results


@real
def test_a_message_to_a_client_without_in_reply_to_is_ignored() -> None:
    results = run_scenario(scenario("echo", STRICT, "stray")).results
    assert results.outcome == "valid", results


@pytest.mark.parametrize(
    ("code", "raised"), [(0, Indeterminate), (13, Indeterminate), (1000, Indeterminate), (11, Refused)]
)
def test_keys_are_integers_and_only_definite_errors_are_failures(code: int, raised: type[Exception]) -> None:
    async def ask(client: str, node: str, body: dict[str, Any]) -> dict[str, Any]:
        assert body == {"type": "write", "key": 12, "value": 1}
        return {"type": "error", "code": code}

    hub: Any = SimpleNamespace(send_request=ask, clients=iter(["c1"]))
    with pytest.raises(raised):
        asyncio.run(MaelstromClient(hub, "n1").write("r12", 1))


@pytest.mark.parametrize(
    ("topology", "neighbours"),
    [("grid", "bd ace b ae bd"), ("line", "b ac bd ce d"), ("tree2", "bc ade a b b")],
)
def test_topologies_are_maelstroms(topology: str, neighbours: str) -> None:
    found = Settings.parse({"topology": topology}).build_topology("abcde")
    assert " ".join(map("".join, found.values())) == neighbours


def test_different_keys_are_sent_as_different_integers() -> None:
    ask = AsyncMock(return_value={"type": "write_ok"})
    hub: Any = SimpleNamespace(send_request=ask, clients=iter(["c1"]))
    client = MaelstromClient(hub, "n1")
    keys = ["r0", "r12", "kept", "probe", *(f"kept{number}" for number in range(100))]
    for key in keys:
        asyncio.run(client.write(key, 1))
    sent = [call.args[2]["key"] for call in ask.call_args_list]
    assert sent[:2] == [0, 12]
    assert len(set(sent)) == len(keys) and max(sent) < 2**31


def test_null_is_no_id() -> None:
    ask = AsyncMock(return_value={"type": "generate_ok", "id": None})
    hub: Any = SimpleNamespace(send_request=ask, clients=iter(["c1"]), fail_all_requests=SetupError)
    with pytest.raises(SetupError, match="n1 answered `generate` with the id null"):
        asyncio.run(MaelstromClient(hub, "n1").generate_unique_id("ids"))


def test_a_wrong_setting_is_told_with_the_right_ones() -> None:
    with pytest.raises(ValueError, match="topology=ring: must be one of grid, line"):
        Settings.parse({"topology": "ring"})
    with pytest.raises(ValueError, match="convergence=0: must be a number of seconds"):
        Settings.parse({"convergence": "0"})


def test_the_journal_puts_the_clocks_of_nodes_on_one_time_line() -> None:
    journal, one, other = MessageJournal(), RelayClock(), RelayClock()
    journal.record_delivery("a", other.update_offset_estimate(502.0, now=2.0))
    journal.record_send("a", one.update_offset_estimate(101.0, now=2.5), "n1", "n2", "its report was slow")
    journal.record_send("b", one.update_offset_estimate(103.0, now=3.0), "n1", "n2", "lost")
    assert [(step["at"], step["arrived"]) for step in journal.list_message_records()] == [
        (1.0, 2.0),
        (3.0, None),
    ]


@real
@pytest.mark.nightly
@pytest.mark.parametrize("workload", ["set", "ids", "echo"])
def test_a_node_that_tells_them_again_keeps_every_promise(tmp_path: Path, workload: str) -> None:
    results = run(tmp_path, "./node.py --again", f"--workload={workload}", "--nemesis=partition,pause")
    assert results.outcome == "valid", results


def test_a_sequential_store_goes_only_forward_and_may_be_behind() -> None:
    services = BuiltInServices()

    def ask(service: str, node: str, type_: str, **fields: Any) -> dict[str, Any]:
        return services.handle_request(service, node, {"type": type_, "msg_id": 1, "key": "x", **fields})

    for value in range(100):
        assert ask("seq-kv", "n1", "write", value=value)["type"] == "write_ok"
    assert ask("seq-kv", "n1", "read")["value"] == 99, "its own writes"
    seen = [ask("seq-kv", "n2", "read").get("value", -1) for _ in range(5)]
    assert seen == sorted(seen) and seen[0] < 99
    assert ask("seq-kv", "n2", "cas", **{"from": 98, "to": 0})["code"] == 22, "a write is of the newest state"
    assert ask("lin-kv", "n1", "read")["code"] == 20
    assert ask("lin-kv", "n1", "cas", to=1, create_if_not_exists=True, **{"from": 0})["type"] == "cas_ok"
    assert ask("lin-kv", "n2", "read")["value"] == 1
    assert ask("lin-tso", "n2", "read")["code"] == 10


def test_services_treat_missing_fields_and_equality_as_maelstrom_does() -> None:
    services = BuiltInServices()

    def ask(type_: str, **fields: Any) -> dict[str, Any]:
        return services.handle_request("lin-kv", "n1", {"type": type_, "key": "x", **fields})

    assert ask("cas", to=1, create_if_not_exists=True)["type"] == "cas_ok"
    assert ask("cas", to=2, create_if_not_exists=True)["code"] == 22
    assert ask("cas", **{"from": True, "to": 2})["code"] == 22
    assert ask("write")["type"] == "write_ok"
    assert ask("read")["value"] is None
    assert [services.handle_request("lin-tso", "n1", {"type": "ts"})["ts"] for _ in range(2)] == [0, 1]


@pytest.mark.parametrize(
    ("request_", "is_barrier"),
    [
        ({"type": "write", "value": "same"}, False),
        ({"type": "cas", "from": "same", "to": "same"}, False),
        ({"type": "cas", "from": "other", "to": "new"}, False),
        ({"type": "write", "value": "new"}, True),
    ],
)
def test_only_a_change_is_a_barrier_in_seq_kv(request_: dict[str, Any], is_barrier: bool) -> None:
    services, lags = BuiltInServices(), []
    for round_ in range(20):

        def ask(node: str, **body: Any) -> dict[str, Any]:
            return services.handle_request("seq-kv", node, body)

        ask("n1", type="write", key=round_, value="same")
        for value in range(50):
            ask("n1", type="write", key="x", value=value)
        ask("n2", key=round_, **request_)
        lags.append(49 - ask("n2", type="read", key="x")["value"])
    assert (max(lags) == 0) == is_barrier and max(lags) < 32


def test_an_answer_that_says_something_else_is_refused() -> None:
    said = history((0, "invoke", 0, "echo", "a"), (1, "ok", 0, "echo", "b"))
    assert EchoChecker().check(said).valid == "invalid"


def test_of_a_counter_that_is_right_at_last_only_late_reads_count() -> None:
    added = ((0, "invoke", 0, "add", 1), (1, "ok", 0, "add", 1))
    early = ((2, "invoke", 1, "read", None), (2, "ok", 1, "read", 0))
    late = ((7, "invoke", 1, "read", None), (7, "ok", 1, "read", 0))
    assert Counter().check(history(*added, *early)).valid == "invalid"
    assert Counter(converges=5.0).check(history(*added, *early)).valid == "unknown"
    assert Counter(converges=5.0).check(history(*added, *early, *late)).valid == "invalid"
    open_ = (1, "invoke", 2, "add", 1)  # it may count, and hides nothing
    two = ((7, "invoke", 1, "read", None), (7, "ok", 1, "read", 5))
    assert Counter(converges=5.0).check(history(*added, open_, *two)).valid == "invalid"


def test_a_node_that_lacks_an_element_at_last_has_lost_it_though_the_last_reader_has_it() -> None:
    added = ((0, "invoke", 0, "add", 1), (1, "ok", 0, "add", 1))
    lacks: Any = ((7, "invoke", 1, "read", None), (7, "ok", 1, "read", []))
    has = ((8, "invoke", 0, "read", None), (8, "ok", 0, "read", [1]))
    assert SetFull(converges=5.0).check(history(*added, *lacks, *has)).valid == "invalid"
    assert SetFull(converges=6.5).check(history(*added, *lacks, *has)).valid == "valid"
