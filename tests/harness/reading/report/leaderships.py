"""Builds runs in which leaders are cut off and replaced."""

from splitbrain.harness.history import History
from splitbrain.harness.reading.report.fault_spans import list_fault_spans
from splitbrain.harness.reading.report.leader_sentences import describe_leaders_during
from splitbrain.harness.reading.report.leaders import Leaders
from splitbrain.harness.store.protocol_trace import ProtocolEvent

NODES = ("n1", "n2", "n3")
ONE, TWO = {"": NODES}, {"dc1": ("n1", "n2"), "dc2": ("n3", "n4")}


def lead(at, node, term):
    return ProtocolEvent(at, node, role="leader", term=term)


def cut(some, others):
    return [link for a in some for b in others for link in ([a, b], [b, a])]


def isolate(run, node, begin, end, *polls, **value):
    links = cut([node], [one for one in NODES if one != node])
    run.inject("partition", begin, end, {"leaders": [*map(list, polls)]}, cut=links, **value)


def follow(run, steps=(), datacenters=ONE, is_traced=True):
    """Return the leaders, and for each fault its sentence and its clauses on the leaders."""
    history = History(run.run.ops())
    leaders = Leaders(history, datacenters, steps, is_traced=is_traced)
    spans = list_fault_spans(history, NODES, leaders=leaders)
    return leaders, [(span.sentence, *describe_leaders_during(leaders, span)) for span in spans]
