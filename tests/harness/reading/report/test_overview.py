"""The overview of a run: its leaders, its table of faults, its chart and its lines for the terminal."""

import re

import msgspec
import pytest
from msgspec.structs import replace

from splitbrain.harness.faults.kinds.narration import Narration
from splitbrain.harness.reading.report import overview, overview_chart, render_page, run_files
from splitbrain.harness.reading.report.formatting import build_headline
from splitbrain.harness.reading.report.member_views import list_pools
from splitbrain.harness.reading.report.topology import Topology
from splitbrain.harness.records.leadership import LeadershipRecord
from splitbrain.harness.support.terminal import indent_line
from splitbrain.harness.verdict import Verdict
from splitbrain.impl.simulation import steps as tracing
from tests.support.synthetic_runs import SyntheticRun

TWO = Topology({"dc1": ("n1", "n2"), "dc2": ("n3", "n4")})


def make_pass(nodes=5, **settings):
    """Return a passing run without events."""
    run = SyntheticRun(10, nodes, members=False)
    run.events.clear()
    run.logs.clear()
    run.test = replace(run.test, **settings)
    verdict = Verdict(checker="linearizable", valid="valid", summary="All agree.")
    run.results = replace(run.results, outcome="valid", summary="All agree.", verdicts=[verdict], problems=[])
    return run


def add_operation(run, sent, ended, node, f="read", value=1):
    process = len(run.events)
    run.add(sent, "invoke", process, f, node=node)
    run.add(ended, "ok", process, f, node=node, value=value)


def lay_out(run, directory):
    shown = overview.build_overview(run_files.load(run.write(directory)), ())
    return overview_chart.lay_out_chart(shown, list_pools(shown.run.history, shown.topology))


def test_a_full_trace_keeps_the_early_elections(monkeypatch):
    monkeypatch.setattr(tracing, "STEPS_MAX", 3)
    recorder = tracing.StepRecorder(iter(range(10)).__next__)
    for _ in range(10):
        recorder._add_step("n1", role="leader", term=2)
    steps = recorder.export_steps()
    assert [step["at"] for step in steps] == [0, 7, 8, 9]
    assert steps[0]["left_out"] == 6


def test_a_sentence_names_datacenters():
    narration = Narration(("n1", "n2", "n3", "n4"), "n1", datacenters=TWO.datacenters)
    assert narration.name_passive(["n3", "n4"]) == "all nodes of dc2 were"
    assert narration.name(["n1", "n3", "n4"]) == "n1 (the leader of dc1) and all nodes of dc2"


def test_a_success_is_drawn_when_it_came_and_the_legend_has_only_what_is_drawn(tmp_path):
    run = make_pass()
    add_operation(run, 1, 10, "n2")
    chart = lay_out(run, tmp_path)
    ((label, areas),) = chart.groups[0].lanes
    assert (label, [*areas.values()]) == ("n2", ["M96.67 0H100.00V100H96.67z"])
    assert [category.name for category in chart.legend] == ["succeeded"]
    assert not chart.faults and not chart.groups[0].leaders
    assert "</i>unknown" not in render_page(run_files.load(tmp_path))


def test_a_run_without_operations_has_no_chart(tmp_path):
    assert 'id="whole-run"' not in render_page(run_files.load(make_pass().write(tmp_path)))


def test_a_large_cluster_has_a_lane_for_each_datacenter(tmp_path):
    run = make_pass(60, datacenters=2, servers=3)
    for node in run.nodes:
        add_operation(run, 1, 2, node)
    groups = lay_out(run, tmp_path).groups
    assert [[lane.label for lane in group.lanes] for group in groups] == [["30 nodes"]] * 2
    assert "dc2 with 3 servers (n31 n32 n33) and 27 client agents" in render_page(run_files.load(tmp_path))


def test_each_gossip_pool_is_drawn_apart(tmp_path):
    run = make_pass(4, datacenters=2, servers=1)
    add_operation(run, 1, 2, "n1", "members", {"n1": "alive", "n2": "alive"})
    add_operation(run, 1, 2, "n4", "members", {"n3": "alive", "n4": "alive"})
    add_operation(run, 1, 2, "n1", "wan-members", {"n1": "alive", "n3": "failed"})
    assert [
        (group.title.partition(":")[0], lane.label, category.name)
        for group in lay_out(run, tmp_path).groups
        for lane in group.lanes
        for category in lane.areas
    ] == [
        ("LAN pool of dc1", "n2", "seen as alive"),
        ("LAN pool of dc2", "n3", "seen as alive"),
        ("WAN pool", "n3", "seen as failed (unreachable)"),
    ]


def test_a_forgotten_member_is_not_drawn_as_agreement(tmp_path):
    run = make_pass(2)
    add_operation(run, 1, 2, "n1", "members", {"n1": "alive", "n2": "alive"})
    add_operation(run, 3, 4, "n1", "members", {"n1": "alive"})
    assert "missing from the list of members" in [category.name for category in lay_out(run, tmp_path).legend]


def test_only_a_system_with_client_agents_is_said_to_have_them(tmp_path):
    run = run_files.load(
        make_pass(7, system="etcd", servers=5, leadership=LeadershipRecord()).write(tmp_path)
    )
    assert Topology.from_run(run).describe().startswith("7 nodes")


def test_an_operation_of_a_users_nemesis_is_listed(tmp_path):
    run = make_pass()
    for at in (1, 2):
        run.add(at, "info", "nemesis", "bounce")
    assert "`bounce`" in overview.read_terminal_lines(run.write(tmp_path), run.results)[-1]


def test_no_heal_is_drawn_between_a_partition_and_its_replacement(tmp_path):
    run = make_pass()
    for at, node in ((1, "n2"), (1.01, "n2"), (3, "n3"), (6, "n3")):
        run.add(at, "info", "nemesis", "start-partition", value={"cut": [["n1", node]]})
    add_operation(run, 1, 10, "n2")
    ((first, second),) = lay_out(run, tmp_path).faults
    assert first.left + first.width == pytest.approx(second.left)
    assert "for up to 3.00 s more" in first.title


def test_a_probe_for_a_missing_service_is_not_drawn_as_an_outage(tmp_path):
    run = make_pass()
    for at, key, datacenter in ((1, "shop", "dc1"), (2, "probe", None), (3, "shop", "dc1")):
        run.add(at, "invoke", 0, "nearest", node="n1", key=key)
        run.add(at + 0.1, "ok", 0, "nearest", node="n1", key=key, value=[datacenter, []])
    assert [category.name for category in lay_out(run, tmp_path).legend] == ["succeeded", "found in dc1"]


def test_no_fault_is_left_out_silently(tmp_path):
    run = make_pass()
    for at in range(250):
        for offset, f in enumerate(["start-kill"] * 2 + ["stop-kill"] * 2):
            run.add(at + offset / 10, "info", "nemesis", f, value={"nodes": ["n1"]})
    page = render_page(run_files.load(run.write(tmp_path)))
    assert re.findall(r'scope="rowgroup"[^>]*>(\d+)', page) == [*map(str, range(1, 251))]
    assert "250 faults in all: kill (250)." in page
    assert overview.read_terminal_lines(tmp_path, run.results)[-1].startswith("and 246 more in the report.")


@pytest.mark.parametrize(
    ("outcome", "words"),
    [
        ("valid", " kept"),
        ("invalid", " broken"),
        ("unknown", " not verified"),
        ("allowed", ", with an allowed exception"),
    ],
)
def test_the_terminal_begins_with_the_promise_and_its_verdict(outcome, words, tmp_path):
    run = make_pass()
    run.results.outcome = outcome
    lines = overview.read_terminal_lines(run.write(tmp_path), run.results)
    is_quoted_by_the_failure = outcome in ("invalid", "unknown")
    assert lines[0] == f"promise{words}" + ("" if is_quoted_by_the_failure else f": {run.test.promise}")


def test_a_users_text_stays_text_in_the_overview(tmp_path):
    run = make_pass(promise="<u>", activity="`<u>`", system="<u>")
    add_operation(run, 1, 2, '"><u>')
    page = render_page(run_files.load(run.write(tmp_path)))
    assert "<u>" not in page and "<code>&lt;u&gt;</code>" in page


def test_wrapping_keeps_a_path_whole():
    assert indent_line("see /a-long/path-name", 12) == "  see\n      /a-long/path-name"


@pytest.mark.parametrize(
    ("summary", "why"),
    [
        ("the node's disk is full", "The node's disk is full"),
        ("chaos/store.toml: http.read: not JSON", None),
        ("store.toml needs a port", None),
        ("etcdctl: no such program", None),
        ("n1 did not start", None),
    ],
)
def test_a_reason_is_capitalized_unless_it_begins_with_a_name(summary, why):
    results = msgspec.structs.replace(make_pass().results, outcome="setup failed", summary=summary)
    assert build_headline(results)[2] == (why or summary)
