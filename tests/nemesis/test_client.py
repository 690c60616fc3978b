"""The target `client` in options and plans: its links, its refusals, and a service of the same name."""

import pytest

from splitbrain.harness.assembly import new_test_record
from splitbrain.harness.faults.kinds import decode_record
from splitbrain.harness.faults.kinds.narration import Narration
from splitbrain.harness.faults.shape import CLIENT_END
from splitbrain.harness.faults.timeline import list_injected_faults
from splitbrain.harness.records.options import Roles
from splitbrain.harness.records.spec import Spec
from splitbrain.harness.scenarios.running import simulate, simulate_seed
from splitbrain.harness.worlds.capabilities import CAPABILITIES, CLIENT_LINKS
from splitbrain.nemesis import FaultTiming, NemesisError, build_package

ALL = frozenset(CAPABILITIES)
NODES = ("n1", "n2", "n3")


def build(text, capabilities=ALL, nodes=NODES, roles=None):
    timing = FaultTiming(60, nodes=nodes, roles=roles or Roles())
    return build_package(text, capabilities=capabilities, nodes=len(nodes), timing=timing, seed=1)


def both_ways(*nodes):
    return {link for node in nodes for link in ((CLIENT_END, node), (node, CLIENT_END))}


def simulate_plan(text, nodes=NODES):
    spec = Spec(
        world="sim",
        workload="register",
        nemesis=text,
        nodes=nodes,
        servers=len(nodes),
        seed=1,
        rate=50,
        time_limit=8,
    )
    return simulate_seed(new_test_record(spec))


@pytest.mark.parametrize(
    ("text", "client_links", "between_nodes"),
    [
        ("partition:client", both_ways(*NODES), set()),
        ("partition[between=client/n2]", both_ways("n2"), set()),
        ("partition[from=n1 to=client]", {("n1", CLIENT_END)}, set()),
        ("partition:client+n1+n2", both_ways("n3"), {("n1", "n3"), ("n2", "n3"), ("n3", "n1"), ("n3", "n2")}),
        ("network:client:latency_ms=300", both_ways(*NODES), set()),
        ("network:resets[between=n3/client]", both_ways("n3"), set()),
    ],
)
def test_a_correct_store_passes_and_its_run_repeats(text, client_links, between_nodes):
    run = simulate_plan(text)
    assert run.results.outcome == "valid", run.results.summary
    records = [fault.record for fault in list_injected_faults(run.history)]
    assert records and all(record.has_taken_effect for record in records)
    assert {link for record in records for link in record.client_links} == client_links
    assert {link for record in records for link in record.cut or record.links or ()} == between_nodes
    assert [*simulate(run.scenario).history.pairs()][:300] == [*run.history.pairs()][:300]


def test_the_client_of_a_single_node_gets_no_answer_during_its_cut():
    run = simulate_plan("partition:client[start=2 duration=3]", nodes=("n1",))
    (cut,) = list_injected_faults(run.history)
    answers = [op.time for op in run.history.ops if op.type == "ok"]
    assert not any(cut.begin_ns + 10**7 < at < cut.end_ns for at in answers)
    assert min(answers) < cut.begin_ns and cut.end_ns < max(answers)
    assert run.results.outcome == simulate(run.scenario).results.outcome == "valid"


def test_a_later_fault_on_the_same_victims_hits_the_other_end():
    run = simulate_plan("partition[between=client/n2 name=cut start=2 duration=3],kill:same[during=cut]")
    assert [fault.nodes for fault in list_injected_faults(run.history)] == [set(), {"n2"}]


@pytest.mark.parametrize(
    ("text", "capabilities", "reason"),
    [
        ("partition:client", ALL - {CLIENT_LINKS}, "links of their own, which needs --world=netns or sim"),
        ("network[between=client/n1]", ALL - {CLIENT_LINKS}, "needs --world=netns or sim"),
        ("request:reset:client", ALL - {CLIENT_LINKS}, "needs --world=netns or sim"),
        ("kill:client", ALL, "no target 'client'"),
        ("partition[between=client/client]", ALL, "the client is at both ends"),
        ("partition:client:bridge", ALL, "cannot be combined with targets"),
        ("partition:client+all", ALL, "leave some out"),
        ("partition:client[at=log:x seen_on=client]", ALL, "this cluster has no 'client'"),
        ("request:kill-caller:client", ALL, "cannot be killed"),
        ('request:client[at="request:GET from n1"]', ALL, "remove it, or `from n1`"),
    ],
)
def test_a_wrong_or_impossible_fault_is_refused(text, capabilities, reason):
    with pytest.raises(NemesisError, match=reason):
        build(text, capabilities)


def test_a_place_from_the_client_takes_its_links_only_where_a_world_has_them():
    text = 'request:delay[at="request:* from client"]'
    assert CLIENT_LINKS in build(text).capabilities
    assert CLIENT_LINKS not in build(text, ALL - {CLIENT_LINKS}).capabilities
    assert CLIENT_LINKS not in build("request,partition,network").capabilities


@pytest.mark.parametrize("replicas", [("client",), ("client-1", "client-2")])
@pytest.mark.parametrize("text", ["partition:client", "network[between=client/db]", "request:client"])
def test_a_service_that_is_called_client_keeps_its_name(text, replicas):
    roles = Roles({"client": replicas, "db": ("db",)}, has_majority=False)
    package = build(text, nodes=(*replicas, "db"), roles=roles)
    assert CLIENT_LINKS not in package.capabilities
    assert package.series[0].fault.all_victims[: len(replicas)] == replicas


def test_a_spared_service_that_is_called_client_is_not_taken_for_the_test():
    roles = Roles({"db": ("db",), "api": ("api",), "client": ("client",)}, has_majority=False)
    with pytest.raises(NemesisError, match="for faults on client, add it to `services`"):
        build("partition:client", nodes=("db", "api"), roles=roles)


@pytest.mark.parametrize(
    ("kind", "value", "sentence"),
    [
        ("partition", {"cut": both_ways("n1")}, "the client was cut off from n1 for 2.00 s"),
        ("partition", {"cut": both_ways(*NODES)}, "the client was cut off from n1, n2 and n3 for"),
        ("partition", {"cut": {("n1", CLIENT_END)}}, "from n1 to the client, but not those in the other"),
        ("network", {"links": both_ways("n2"), "latency_ms": 50}, "between the client and n2 delayed all"),
    ],
)
def test_the_sentence_names_the_client(kind, value, sentence):
    assert sentence in decode_record(kind, value).narrate(Narration(NODES, seconds=2.0))
