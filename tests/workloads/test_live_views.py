"""What ends the waits of a short `gossip` run, and what must not."""

from itertools import permutations

import pytest

from splitbrain.checkers.membership.live import LiveViews
from splitbrain.checkers.membership.pools import GossipPool
from splitbrain.harness import assembly
from splitbrain.harness.history import NEMESIS, Op
from splitbrain.harness.options import resolve
from splitbrain.harness.options.parsing import parse_run_options

NODES = ("n1", "n2", "n3")
ISOLATION = [link for link in permutations(NODES, 2) if "n1" in link]
SECOND = 1_000_000_000


def look(views, seconds, node, **statuses):
    view = {name: status for name, status in (dict.fromkeys(NODES, "alive") | statuses).items() if status}
    views.record(Op(0, seconds * SECOND, "invoke", 0, "members", node=node))
    views.record(Op(0, seconds * SECOND, "ok", 0, "members", value=view, node=node))


def test_a_cut_is_noticed_only_when_every_member_has_noticed_every_loss():
    views = LiveViews(GossipPool(NODES, 10.0, 10.0))
    look(views, 1, "n2", n1="failed")
    look(views, 1, "n3", n1="failed")
    look(views, 1, "n1", n2="failed", n3="suspect")
    assert not views.has_noticed(ISOLATION)
    assert not views.has_noticed([("n1", "n2"), ("n2", "n1")]) and not views.has_seen_detection
    look(views, 2, "n1", n2="failed", n3="failed")
    look(views, 4, "n3", n1="failed")
    assert not views.has_noticed(ISOLATION) and views.has_seen_detection  # its last rumours still spread
    look(views, 5, "n2", n1="failed")
    assert views.has_noticed(ISOLATION)
    views.record(Op(0, 6 * SECOND, "info", NEMESIS, "start-partition"))
    assert not views.has_noticed(ISOLATION)


@pytest.mark.parametrize("status", ["failed", "suspect", None])
def test_agreement_must_last_on_every_member_and_after_the_heal(status):
    views = LiveViews(GossipPool(NODES, 10.0, 10.0))
    for seconds in range(1, 6):
        for node in NODES:
            look(views, seconds, node, n1=status if (seconds, node) == (2, "n3") else "alive")
    assert not views.has_settled(0) and views.has_settled(5 * SECOND, lasting_ns=0)
    look(views, 6, "n3")
    assert views.has_settled(0) and not views.has_settled(3 * SECOND)


@pytest.mark.parametrize(
    ("words", "is_watched"),
    [
        ("--world=netns --time-limit=15", True),
        ("--world=netns", False),
        ("--world=sim --time-limit=15", False),
        ("--world=netns --time-limit=15 --datacenters=2", False),
    ],
)
def test_a_run_with_room_for_the_bounds_waits_for_them(words, is_watched):
    spec = resolve.build_spec(parse_run_options(words.split()), "gossip", "partition")
    test = assembly.build_test(assembly.new_test_record(spec))
    assert (test.workload.create_reaction_watch(test) is not None) == is_watched
