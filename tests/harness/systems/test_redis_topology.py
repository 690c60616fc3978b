"""The slot owners of a Redis Cluster: which differences between the nodes' views count as failures."""

from __future__ import annotations

import pytest

from splitbrain.harness.run.replicas import find_differences
from splitbrain.harness.systems.redis_cluster.adapter import SLOT, TAG
from splitbrain.harness.systems.redis_cluster.topology import (
    ClusterView,
    SlotMigrator,
    _generate_unused_hash_tags,
)

NAMES = {"10.0.0.1": "n1", "10.0.0.2": "n2"}
BEFORE = ("0-8000", "8001-16383")
AFTER = ("0-99 101-8000", "100 8001-16383")
ORPHANED = ("0-99 101-8000", "8001-16383")


def view(first: str, second: str, flags: str = "master") -> ClusterView:
    return ClusterView(
        f"aa 10.0.0.1:6379@16379 myself,master - 0 0 1 connected {first}\n"
        f"bb 10.0.0.2:6379@16379,,tls-port=0 {flags} - 0 0 2 connected {second}\n"
    )


def migrated() -> SlotMigrator:
    migrations = SlotMigrator([0, 8001])
    migrations._complete[100] = 8001
    return migrations


def compare(migrations: SlotMigrator, *views: ClusterView) -> list[str]:
    copies = {
        node: migrations.describe_slot_owners(one, NAMES, node)
        for node, one in zip(("n1", "n2"), views, strict=True)
    }
    return list(find_differences(copies))


def test_a_view_has_owners_and_health() -> None:
    parsed = view("0-5459 5460 [5461->-bb]", "5461-10922", "master,fail?")
    assert parsed.find_slot_owner(5460) is parsed.myself
    assert parsed.myself.is_healthy
    assert (parsed.find_slot_owner(5461).address, parsed.find_slot_owner(5461).is_healthy) == (
        "10.0.0.2",
        False,
    )
    assert parsed.find_slot_owner(10923) is None


def test_nodes_must_agree_on_every_slot() -> None:
    assert compare(migrated(), view(*AFTER), view(*AFTER)) == []
    assert compare(migrated(), view(*BEFORE), view(*AFTER)) == ["slot 100"]
    assert compare(SlotMigrator(), view(*BEFORE), view(*AFTER)) == ["unmoved slots"]


def test_a_slot_without_an_owner_is_wrong_even_if_all_agree() -> None:
    assert compare(migrated(), view(*ORPHANED), view(*ORPHANED)) == [
        "missing slots of n1",
        "missing slots of n2",
    ]


@pytest.mark.parametrize(("seen", "is_wrong"), [((AFTER, AFTER), True), ((AFTER, BEFORE), False)])
def test_a_migration_must_stay_once_every_node_has_seen_it(seen, is_wrong: bool) -> None:
    migrations = migrated()
    migrations.update_confirmed_migrations([view(*one) for one in seen])
    assert bool(compare(migrations, view(*BEFORE), view(*BEFORE))) is is_wrong


def test_an_abandoned_migration_is_not_checked() -> None:
    migrations = migrated()
    migrations.abandon_unconfirmed_migrations()
    assert compare(migrations, view(*ORPHANED), view(*AFTER)) == []


def test_tags_hash_as_in_redis_and_avoid_used_slots() -> None:
    tags = _generate_unused_hash_tags(set())
    next(tags)
    assert next(tags) == (int(TAG[1:-1]), SLOT)
    tags = _generate_unused_hash_tags({SLOT})
    assert [next(tags)[0], next(tags)[0]] == [0, 2]
