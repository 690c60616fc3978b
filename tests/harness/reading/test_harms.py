"""Findings for lasting latency, busy loops, leaks and forced stops, each beside its correct twins."""

import json
from types import SimpleNamespace

import pytest

from splitbrain.checkers.faults import FaultEffectiveness
from splitbrain.harness.history import NEMESIS, History, Op
from splitbrain.harness.reading.harms.findings import add_harms
from splitbrain.harness.reading.judge.judgement import judge_run
from splitbrain.harness.reading.judge.third_party import BACK
from splitbrain.harness.reading.report.usage import read_usage
from splitbrain.harness.records.finding_rules import get_finding_rules
from splitbrain.harness.run.harm_context import build_harm_context
from splitbrain.harness.store import ProblemRecord, StoreError, run_directory, samples
from splitbrain.harness.store.coverage import collect_findings
from splitbrain.harness.store.signatures import list_keys
from splitbrain.harness.verdict import UNSURVIVED_FROM, Verdict
from splitbrain.harness.worlds.netns.cluster import Netns
from tests.harness.worlds.usage_cases import check_usage
from tests.support.commands import SPLITBRAIN, get_only_run, run, run_test
from tests.support.harmed_service import write_system_file
from tests.support.privileges import require_real_processes

DEFAULT = ((2, 6), (9, 13))
"""The faults of a run with default options, which ends at 17 s."""
MANY = ((2, 3), (5, 6), (8, 9), (11, 12), (14, 15))
ONCE = ((2, 3),)
NODES = ("api", "db")
CALM = {"process": 0, "cores": 0.02, "waiting": 0, "threads": 3, "descriptors": 9, "delay": 0, "accepted": 0}
SLOW, BUSY = "The latency of read stayed high", "A busy loop on api"
THREADS, DESCRIPTORS = "Threads leak on api", "File descriptors leak on api"
FORCED = "A graceful stop needed SIGKILL"


def steps(first, *changes):
    """Return a function of time, from its first value, and then times and values in turn."""
    pairs = [(0, first), *zip(changes[::2], changes[1::2], strict=True)]
    return lambda time: [value for start, value in pairs if start <= time][-1]


def build_history(faults, latency, kind, status, elements):
    events = []
    for begin, end in faults:
        value = {"nodes": ["db"], **({"exits": {"db": status}} if status else {})}
        for time, f in ((begin, f"start-{kind}"), (end, f"stop-{kind}")):
            events += [
                (time, "info", NEMESIS, f, None, None),
                (time + 0.001, "info", NEMESIS, f, value, None),
            ]
    for process in range(17 * 20):
        time = process / 20 + 0.01
        result = "fail" if any(begin <= time < end for begin, end in faults) else "ok"
        events.append((time, "invoke", process, "read", None, "api"))
        events.append((time + latency(time), result, process, "read", [0] * elements(time), "api"))
    events.sort(key=lambda event: event[0])
    return History(
        [
            Op(index, round(time * 1e9), type_, process, f, value=value, node=node)
            for index, (time, type_, process, f, value, node) in enumerate(events)
        ]
    )


def build_samples(**curves):
    curves = {name: steps(value) for name, value in CALM.items()} | curves
    return [
        samples.Sample(half / 2, half / 2 + 0.5, **{name: curve(half / 2) for name, curve in curves.items()})
        for half in range(34)
    ]


@pytest.fixture
def judge(tmp_path):
    def judge(
        faults=DEFAULT,
        latency=None,
        kind="kill",
        status="",
        blocks=0,
        record=(),
        details=(),
        third_party=(),
        problems=(),
        **curves,
    ):
        history = build_history(
            faults, latency or steps(0.005), kind, status, curves.pop("elements", steps(1))
        )
        fields = {"nodes": {"api": build_samples(**curves)}, **dict(record)}
        samples.write(tmp_path, samples.SampleRecord(**fields))
        test = SimpleNamespace(
            declared=SimpleNamespace(third_party_nodes=third_party),
            options=SimpleNamespace(speed=1),
            judging=SimpleNamespace(safety_only=False),
            workload=SimpleNamespace(get_blocking_seconds=lambda operation: blocks),
        )
        found = FaultEffectiveness([], NODES, NODES, seconds=4).check(history).details
        verdict = Verdict(checker="faults", valid="valid", summary="Kept.", details=found | dict(details))
        return add_harms(judge_run(history, [verdict], problems), history, build_harm_context(test), tmp_path)

    return judge


@pytest.mark.parametrize(("third_party", "outcome"), [("api", "valid"), ("db", "invalid")])
def test_a_third_party_only_gets_the_finding_also_in_a_recheck(judge, tmp_path, third_party, outcome):
    case = {"threads": steps(3, 4, 300, 11, 600), "record": {"fail": ("leak",)}}
    results = judge(third_party=[third_party], **case)
    assert results.outcome == outcome and THREADS in collect_findings(results.verdicts)
    run_directory.write(tmp_path / "verdicts.json", results)
    assert judge(**case).outcome == outcome


@pytest.mark.parametrize(
    ("at", "fail", "outcome"),
    [(1, ("busy-loop",), "unknown"), (16, ("busy-loop",), "invalid"), (1, (), "valid")],
)
def test_the_crash_of_a_third_party_lets_no_failing_finding_pass(judge, at, fail, outcome):
    crash = ProblemRecord(kind="crash", message="db ended", at=at, node="db", code=BACK)
    results = judge(cores=steps(0.02, 4, 1.0), record={"fail": fail}, problems=[crash])
    assert results.outcome == outcome and BUSY in collect_findings(results.verdicts)


def slow_third(time):
    return 0.4 if int(time * 20) % 3 == 0 else 0.005


HARMS = {
    "slow": (SLOW, {"latency": steps(0.045, 3, 1.027)}),
    "slow-after-the-last-fault": (SLOW, {"latency": steps(0.002, 10, 0.046)}),
    "slow-until-a-restart": (SLOW, {"latency": steps(0.01, 3, 0.2, 10, 0.01)}),
    "slow-third": (SLOW, {"latency": lambda time: slow_third(time) if time > 3 else 0.005}),
    "slow-on-a-busy-machine": (
        SLOW,
        {"latency": steps(0.02, 3, 0.46), "waiting": steps(0.5), "delay": steps(0.01)},
    ),
    "slow-without-samples": (SLOW, {"latency": steps(0.01, 3, 0.2), "record": {"nodes": {}}}),
    "spin": (BUSY, {"cores": steps(0.02, 3, 1)}),
    "spin-on-a-busy-machine": (BUSY, {"cores": steps(0.02, 3, 0.15), "waiting": steps(0.1, 3, 0.9)}),
    "spin-until-a-restart": (BUSY, {"cores": steps(0.02, 6, 1, 9, 0.02), "process": steps(0, 9, 1)}),
    "spin-after-a-restart": (BUSY, {"cores": steps(0.02, 13, 1), "process": steps(0, 9, 1)}),
    "spin-during-a-fault": (f"{BUSY} during a fault", {"cores": steps(0.02, 2, 1, 6, 0.02)}),
    "leak": (THREADS, {"threads": steps(3, 3, 90, 10, 180)}),
    "leak-of-one": (DESCRIPTORS, {"faults": MANY, "descriptors": lambda time: 9 + int(time + 1) // 3}),
    "stop-hangs": (FORCED, {"kind": "terminate", "status": "killed by SIGKILL"}),
}
NEW_LEADER = {"n1": build_samples(cores=steps(0.6, 3, 0.05)), "n2": build_samples(cores=steps(0.05, 3, 0.7))}
TWINS = {
    "no-fault": {"faults": (), "latency": steps(0.01, 3, 0.2), "cores": steps(0.02, 3, 1)},
    "cold-cache": {"latency": steps(0.01, 6, 0.3, 9, 0.01, 13, 0.3, 16, 0.01)},
    "cold-at-the-end": {"faults": ((2, 3), (12, 14)), "latency": steps(0.01, 3, 0.3, 8, 0.01, 14, 0.3)},
    "fault-at-the-end": {"faults": ((2, 15.5),), "latency": steps(0.01, 3, 0.3)},
    "draining": {"faults": ((2, 12),), "latency": lambda time: 2 - time / 10 if time > 3 else 0.01},
    "growing-data": {"faults": ONCE, "latency": lambda time: time / 50, "cores": lambda time: time / 17},
    "steady-tail": {"latency": slow_third},
    "load-arrives": {
        "latency": steps(0.002, 3, 0.05),
        "delay": steps(0, 3, 0.008),
        "waiting": steps(0, 3, 0.9),
    },
    "blocking-query": {"latency": steps(0.01, 3, 0.5), "blocks": 1},
    "backlog": {"faults": ONCE, "cores": steps(0.02, 3, 1, 14, 0.02)},
    "busy-start": {"cores": steps(0.02, 6, 1, 9, 0.02), "process": steps(0, 2, 1, 9, 2)},
    "final-reads": {"cores": steps(0.02, 14, 1), "record": {"final_phase": 14}},
    "new-leader": {"record": {"nodes": NEW_LEADER}},
    "pool-fills-once": {"threads": steps(3, 3, 60)},
    "pool-fills-in-two-steps": {"faults": MANY, "threads": steps(3, 2, 13, 5, 23)},
    "pool-follows-the-peak": {
        "descriptors": steps(15, 3, 22, 10, 40),
        "accepted": steps(5, 3, 12, 6, 5, 10, 30, 13, 5),
    },
    "lazily-opened-files": {"descriptors": steps(53, 3, 75, 10, 94)},
    "growing-set": {"latency": steps(0.006, 3, 0.07), "elements": steps(20, 3, 150)},
    "released-late": {"threads": steps(3, 3, 50, 10, 100, 16, 3)},
    "data-files": {"descriptors": lambda time: 9 + int(time * 3)},
    "half-open-connections": {"descriptors": steps(44, 3, 67, 10, 89), "accepted": steps(9, 3, 32, 10, 54)},
    "other-processes": {"threads": steps(3, 3, 20, 10, 40), "process": steps(0, 10, 1)},
    "clean-stop": {"kind": "terminate", "status": "exit status 0"},
}


@pytest.mark.parametrize("name", HARMS)
def test_a_harm_is_a_finding_of_a_passing_run(judge, name):
    title, case = HARMS[name]
    results = judge(**case)
    assert (results.outcome, [*collect_findings(results.verdicts)]) == ("valid", [title])


@pytest.mark.parametrize("name", TWINS)
def test_a_correct_twin_has_no_finding(judge, name):
    results = judge(**TWINS[name])
    assert (results.outcome, collect_findings(results.verdicts)) == ("valid", {})


@pytest.mark.parametrize(
    ("name", "kind"),
    [("slow", "latency"), ("spin", "busy-loop"), ("leak", "leak"), ("stop-hangs", "forced-stop")],
)
def test_a_finding_fails_or_is_ignored_on_request(judge, name, kind):
    _, case = HARMS[name]
    failed = judge(**case, record={"fail": (kind,)})
    assert (failed.outcome, list_keys(failed)) == ("invalid", [f"harm:{kind}"])
    assert not collect_findings(judge(**case, record={"ignore": (kind,)}).verdicts)
    assert judge(**case, record={"fail": (kind,)}, details={UNSURVIVED_FROM: 1.0}).outcome == "valid"
    assert judge(**case, record={"fail": (kind,)}, details={UNSURVIVED_FROM: 20.0}).outcome == "invalid"


def test_a_request_that_needs_samples_is_reported_without_them(judge):
    results = judge(record={"nodes": {}, "fail": ("latency", "leak")})
    assert "(leak): these nodes' processes cannot be sampled" in results.untested[-1]


@pytest.mark.parametrize(
    ("fail", "error"), [(["leaks"], "there are latency"), (True, "must be a list"), ("leak", "remove it")]
)
def test_wrong_rules_are_refused(fail, error):
    with pytest.raises(ValueError, match=error):
        get_finding_rules(SimpleNamespace(failing_findings=fail, ignored_findings=["leak"]))


def test_stored_samples_are_charted_with_a_gap_at_each_restart(tmp_path):
    rows = "[[0,0.5,0,0.1,0,3,9,0.001,2],[4,4.5,1,0.2,0,5,9,0.001,2]]"
    (tmp_path / samples.FILE).write_text(f'{{"format":1,"nodes":{{"n1":{rows},"n2":[]}}}}')
    [columns] = read_usage(tmp_path, []).values()
    assert str(columns["threads"].tolist()) == "[3.0, nan, 5.0]"


@pytest.mark.parametrize(
    ("text", "error"), [('{"nodes":{"n1":[[1]]}}', "damaged"), ('{"format":99}', "newer")]
)
def test_unreadable_samples_are_named_and_cost_a_report_only_its_charts(tmp_path, text, error):
    (tmp_path / samples.FILE).write_text(text)
    with pytest.raises(StoreError, match=error):
        samples.read(tmp_path)
    warnings = []
    assert not read_usage(tmp_path, warnings) and samples.FILE in warnings[0]


@pytest.mark.parametrize(
    ("table", "outcome"),
    [("", "valid"), pytest.param("findings.fail = ['leak']", "invalid", marks=pytest.mark.nightly)],
)
def test_a_real_leak_shows_in_the_terminal_the_report_and_a_later_check(tmp_path, table, outcome):
    require_real_processes()
    system = write_system_file(tmp_path, "leaks-sockets", table)
    nemesis = "--nemesis=kill:db[start=1.5 duration=1 every=4 times=2]"
    document = run_test(tmp_path, f"--system={system}", nemesis, "--time-limit=8")
    found = get_only_run(document)
    assert (found["outcome"], [*found["findings"]]) == (outcome, [DESCRIPTORS]), document["text"]
    page = (tmp_path / found["report"]).read_text()
    assert 'data-chart="descriptors"' in page
    again = run([*SPLITBRAIN, "check", "--json", found["report"]], tmp_path)
    assert json.loads(again.stdout)["runs"][0]["outcome"] == outcome
    for text in (document["text"], page, again.stderr):
        assert found["findings"][DESCRIPTORS] in text


def test_processes_are_sampled(tmp_path):
    require_real_processes()
    world = Netns()

    async def scenario():
        cluster = await world.open(["n1"], tmp_path, 0)
        try:
            await check_usage(cluster)
        finally:
            await cluster.close()

    world.run(scenario())


@pytest.mark.parametrize(
    ("case", "is_harm"),
    [("long-cold-cache", False), pytest.param("slow-path", True, marks=pytest.mark.nightly)],
)
def test_a_run_waits_to_see_whether_a_slowdown_passes(tmp_path, case, is_harm):
    require_real_processes()
    system = write_system_file(tmp_path, case, "")
    nemesis = "--nemesis=kill:db[start=2 duration=1]"
    document = run_test(tmp_path, f"--system={system}", nemesis, "--time-limit=6.5")
    found = get_only_run(document)
    assert (found["outcome"], bool(found["findings"])) == ("valid", is_harm), document["text"]
