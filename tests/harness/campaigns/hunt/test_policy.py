"""The choice of the next row, and whole hunts in virtual time."""

from statistics import fmean

import pytest
from hypothesis import given
from hypothesis import strategies as st

from splitbrain.harness.campaigns.hunt.policy import POLICY, Room, Row, Tier, choose
from splitbrain.harness.store import night_files
from splitbrain.harness.store.night import read_plan
from tests.support.privileges import require_fuse
from tests.support.virtual_hunt import VirtualHunt, describe

ACTIVITIES = ("doubts", "first", "cells", "search", "requests", "places", "images")


def build_row(activity, tier=Tier.RANDOM, seconds=30, **fields):
    return Row(f"{activity} {tier.name}", activity, tier, seconds, pytest.fail, **fields)


ROWS = st.lists(
    st.builds(
        build_row,
        st.sampled_from(ACTIVITIES),
        st.sampled_from(Tier),
        st.integers(1, 200),
        is_repeat=st.booleans(),
    )
)


@given(ROWS, st.dictionaries(st.sampled_from(ACTIVITIES), st.floats(0, 1000)), st.integers(0, 200))
def test_no_slot_waits_while_a_row_fits_it(rows, spent, seconds):
    chosen = choose(rows, spent, Room(seconds, running=3))
    assert chosen.seconds <= seconds if chosen else all(row.seconds > seconds for row in rows)


def test_a_doubt_goes_first_until_the_doubts_have_had_their_share():
    rows = [build_row("first", Tier.FAILOVER), build_row("doubts")]
    assert choose(rows, {"first": 100, "doubts": 30}, Room(300)) == rows[1]
    assert choose(rows, {"first": 100, "doubts": 40}, Room(300)) == rows[0]
    assert choose(rows[1:], {"first": 100, "doubts": 40}, Room(300)) == rows[1]


def test_a_failover_of_an_earlier_hunt_gives_way_in_the_second_half():
    rows = [build_row("first", Tier.FAILOVER, last_tried=1.0), build_row("cells", Tier.LAST)]
    assert [choose(rows, {"first": 300}, Room(100, is_late=is_late)) for is_late in (False, True)] == rows


def test_only_the_first_failure_goes_before_the_failovers():
    failover, reruns = build_row("first", Tier.FAILOVER), build_row("first", Tier.RERUNS, 0, rerun_seconds=30)
    assert choose([failover, reruns], {}, Room(300)) == reruns
    assert choose([failover, reruns], {}, Room(300, is_confirming=True)) is None
    assert choose([failover, reruns], {}, Room(300, is_confirming=True, has_rerun=True)) == failover
    assert choose([failover, reruns], {}, Room(-1)) is None


def test_the_activities_get_their_shares_whatever_their_trials_cost():
    rows = [build_row("cells", seconds=20), build_row("search", seconds=35), build_row("images", seconds=110)]
    spent = dict.fromkeys(ACTIVITIES, 0.0)
    for _ in range(500):
        row = choose(rows, spent, Room(300))
        spent[row.activity] += row.seconds
    assert spent["images"] / spent["cells"] == pytest.approx(POLICY.images / POLICY.cells, rel=0.05)
    assert spent["search"] / spent["cells"] == pytest.approx(POLICY.search / POLICY.cells, rel=0.05)


def test_recordings_do_not_pile_up():
    rows = [build_row("images")]
    assert [bool(choose(rows, {}, Room(300, running, recordings=1))) for running in (1, 2, 3)] == [0, 0, 1]


def hunt_etcd(root, budget=600):
    require_fuse()
    return VirtualHunt("--system=etcd", "--speed=1", budget=budget, root=root)


def test_a_hunt_on_etcd_begins_with_failovers_and_uses_its_whole_budget(tmp_path):
    hunt = hunt_etcd(tmp_path)
    entries = hunt.run(slots=6)
    assert [*map(describe, entries[:9])] == [
        f"{fault} on each leader ({name})"
        for fault in ("cut off", "crash", "freeze")
        for name in ("set", "register", "lock")
    ]
    assert not hunt.record.has_untried_cells()
    assert hunt.idle_seconds > 600 - 40 and hunt.now <= 600
    crashed = [entry for entry in entries if entry.plan_names[0] == "crash-at-action"]
    assert {word for entry in crashed for word in read_plan(entry).list_words("maintenance")} == {
        *hunt.space.operations
    }


@pytest.mark.nightly
def test_crash_images_keep_their_share_of_a_hunt_on_etcd(tmp_path):
    """In the same three replays, the hunts of 0.6.0 gave them 25%, 27% and 30% of the slots' time."""
    shares = []
    for slots in (4, 6, 8):
        (hunt := hunt_etcd(tmp_path / str(slots))).run(slots)
        shares.append(hunt.compute_shares()["crash-images"])
    assert fmean(shares) >= 0.273


def test_a_resumed_hunt_chooses_the_same_trials(tmp_path):
    whole, resumed = hunt_etcd(tmp_path / "a"), hunt_etcd(tmp_path / "b")
    for number in range(22):
        if number % 7 == 0:
            resumed.resume()
        for hunt in (whole, resumed):
            hunt.end(hunt.start())
    assert resumed.record.entries == whole.record.entries
    assert len({entry.plan_names[0] for entry in whole.record.entries}) > 3


@pytest.mark.nightly
def test_short_hunts_of_one_store_get_beyond_their_failovers(tmp_path):
    tried = set()
    for _ in range(12):
        hunt = hunt_etcd(tmp_path, budget=240)
        tried |= {entry.cell for entry in hunt.run(slots=3)}
        night_files.create_night(tmp_path, hunt.record).close()
    assert tried == {None, *(cell.cell for cell in hunt.table.cells if not cell.reason)}
