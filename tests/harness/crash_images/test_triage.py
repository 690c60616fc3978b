"""Which failed images count, and which of them are one bug."""

from itertools import chain, repeat
from pathlib import Path
from types import SimpleNamespace

import pytest

from splitbrain.harness.campaigns.night.causes import put_cause_first
from splitbrain.harness.crash_images.points import NodeLoss, Point
from splitbrain.harness.crash_images.quick import read_logged_signs
from splitbrain.harness.crash_images.recording import NoImages, Recording
from splitbrain.harness.crash_images.signs import Signs
from splitbrain.harness.crash_images.triage import Check, Observation, Tally, Triage
from splitbrain.harness.faults.plan_text import parse_plan
from splitbrain.harness.records.run import FailureRecord
from splitbrain.harness.verdict import Evidence, Verdict
from splitbrain.harness.worlds.disk.cuts import Loss
from splitbrain.harness.worlds.disk.journal import Kind
from tests.harness.crash_images.builders import build_results

KEY, SUM, USUAL = "warning:no key", "warning:bad sum", "warning:no peers"


def examine(failing, signs_by_time, known=(), first=None, restart="", **fields):
    """Return the confirmed failures of the images 1 to 100. A list in `failing` has an image's runs."""
    recording, signs = (
        Recording(Path(), SimpleNamespace(nodes=["n1"], workload="set"), 0, 100, **fields),
        Signs(),
    )
    for time in range(1, 101):
        signs.add(Point("n1", time), frozenset({USUAL, *signs_by_time.get(time, ())}))
    runs = {
        time: chain(one, repeat("")) if isinstance(one, list) else repeat(one)
        for time, one in failing.items()
    }
    triage = Triage(recording, signs, Tally(), failures_max=6)
    triage.known.update(known)

    def perform(check):
        names = restart if check.role == "real restart" else next(runs.get(check.point.time_ns, repeat("")))
        triage.learn(
            check, Observation(Path(), build_results(names), signs.by_point[check.point._replace(guess=None)])
        )

    for time in first or failing:
        perform(Check("first", Point("n1", time)))
    for _ in range(100):
        triage.examine_waiting()
        if check := triage.choose_check(()):
            perform(check)
        else:
            triage.examine_failed_control()
    assert not triage.list_unconfirmed()
    return [(one.symptom, one.sign) for one in triage.confirmed]


def test_each_sign_of_one_symptom_is_one_failure():
    failing, signs = dict.fromkeys((20, 40, 60, 80), "lost"), {20: [KEY], 40: [SUM], 60: [KEY]}
    assert (
        examine(failing, signs)
        == examine(failing, signs, ["lost-write"])
        == [("lost-write", KEY), ("lost-write", SUM)]
    )
    assert examine(failing, signs, ["lost-write", KEY]) == [("lost-write", SUM)]


@pytest.mark.parametrize(
    ("failing", "restart", "counts"),
    [
        ({50: "lost"}, "", True),
        ({50: ["lost", "", "lost"]}, "", False),
        ({50: ["lost", "lost", "exit"]}, "", False),
        ({50: "lost", 45: "exit", 30: "exit", 15: "exit"}, "", False),
        ({50: ["lost", "exit", "lost", "lost"]}, "lost", True),
    ],
)
def test_a_kill_counts_only_if_unseen_pages_make_no_difference(failing, restart, counts):
    assert bool(examine(failing, {}, first=[50], restart=restart, has_mapped_writes=True)) == counts


def test_the_image_with_the_worse_effect_stands_for_its_sign():
    assert examine({20: "hang", 40: "lost hang"}, {20: [KEY], 40: [KEY]}) == [("lost-write", KEY)]


def test_a_sign_that_only_accompanies_a_failure_does_not_make_it_new():
    failing = dict.fromkeys(range(48, 53), "lost")
    assert examine(failing, {50: [KEY]}, ["lost-write"], first=[50]) == []
    assert examine(failing, {50: [KEY]}, first=[50]) == [("lost-write", "")]
    assert examine({20: "", 30: "", 50: "lost"}, {20: [KEY], 30: [KEY], 50: [KEY]}, ["lost-write"]) == []
    assert examine({50: ["lost", "lost"]}, {50: [KEY]}, ["lost-write"]) == []


def test_one_image_with_nothing_to_lose_does_not_clear_a_sign():
    assert examine({2: "", 50: "lost"}, {2: [KEY], 50: [KEY]}, ["lost-write"]) == [("lost-write", KEY)]


def test_a_sign_gets_the_symptom_that_its_neighbor_lacks():
    failing = dict.fromkeys(range(1, 99), "stale") | {50: "stale lost"}
    assert examine(failing, {50: [KEY]}, ["lost-write", "stale-read"], first=[50]) == [("lost-write", KEY)]


@pytest.mark.parametrize(("neighbor", "count"), [("unknown", 1), ("exit", 2), ("hang", 2)])
def test_a_neighbor_that_shows_nothing_about_the_sign_is_replaced(neighbor, count):
    found = examine({49: neighbor, 50: "lost"}, {50: [KEY]}, ["lost-write"], first=[50])
    assert ("lost-write", KEY) in found and len(found) == count


def test_a_warning_with_a_random_word_does_not_fill_a_hunt():
    assert (
        examine({50: "lost"}, {50: [KEY]}, ["lost-write", *(f"{KEY} {word}" for word in "abcdefghijkl")])
        == []
    )


@pytest.mark.parametrize(("problem", "runs"), [("exit", 2), ("hang", 3)])
def test_what_load_can_cause_must_repeat(problem, runs):
    assert [len(examine({50: [problem] * count}, {})) for count in (runs - 1, runs)] == [0, 1]


def test_a_failure_of_all_earlier_images_needs_a_real_restart():
    failing = dict.fromkeys(range(1, 51), "lost")
    assert examine(failing, {}, first=[50], restart="lost") == [("lost-write", "")]
    with pytest.raises(NoImages, match="early states"):
        examine(failing, {}, first=[50])
    assert examine(failing | {90: "hang"}, {}, first=[50, 90]) == [("not-recovered", "")]


def test_the_failure_of_any_restart_is_reported_only_if_there_is_no_other():
    failing = dict.fromkeys(range(1, 101), "stale")
    assert examine(failing, {}, first=[50], restart="stale") == [("stale-read", "")]
    assert examine(failing | {50: "stale lost"}, {}, first=[50], restart="stale") == [("lost-write", "")]


def test_the_other_new_symptoms_of_an_image_follow_the_confirmed_one():
    failures = [FailureRecord(symptom=name, evidence="") for name in ("Stale", "Known", "Lost")]
    ordered = put_cause_first(failures, "Lost", ["Known"])
    assert [(one.symptom, one.follows) for one in ordered] == [("Lost", ""), ("Stale", "Lost"), ("Known", "")]


def test_a_sign_has_no_secret(tmp_path):
    (tmp_path / "nodes/n1").mkdir(parents=True)
    (tmp_path / "nodes/n1/log").write_text("WARN rejoin failed password=correct-horse\n")
    (sign,) = read_logged_signs(
        SimpleNamespace(system=SimpleNamespace(log_patterns=None), nodes=["n1"]), tmp_path
    )
    assert "rejoin failed" in sign and "horse" not in sign


@pytest.mark.parametrize(
    ("nemesis", "ordinary", "red", "findings", "undecided"),
    [
        ("crash-images", "", [], 1, False),
        ("crash-images:posix", "", [("lost-write", True)], 0, False),
        ("crash-images", "lost", [("lost-write", False)], 0, False),
        ("crash-images", "stale", [("stale-read", False)], 0, False),
        ("crash-images", "unknown", [], 0, True),
    ],
)
def test_a_portability_finding_needs_a_pass_of_the_ordinary_image(
    nemesis, ordinary, red, findings, undecided
):
    record, tally = SimpleNamespace(nodes=["n1"], plan=parse_plan(nemesis)), Tally()
    triage = Triage(Recording(Path(), record, 0, 100), Signs(), tally)
    rename = NodeLoss("n1", Loss(1.0, Kind.RENAME, "a", "b", is_posix_only=True))
    check = Check("first", Point("n1", 50, True, is_posix=True))
    while check:
        names, losses = ordinary if check.point.is_power_cut else "", []
        if check.point.is_posix and check.point.losses != ():
            names, losses = "lost", [rename]
        triage.learn(check, Observation(Path(), build_results(names), losses=losses))
        triage.examine_waiting()
        check = triage.choose_check(())
    assert [(failure.symptom, failure.is_posix_only) for failure in triage.confirmed] == red
    assert (len(triage.portability_findings), bool(tally.undecided)) == (findings, undecided)


@pytest.mark.parametrize(
    ("failing", "restart", "count"),
    [
        ({50: "lost"}, "", 0),
        ({50: "lost"}, "lost", 1),
        ({50: "exit"}, "", 1),
        ({50: "exit", 45: "lost", 100: "lost"}, "", 1),
    ],
)
def test_beside_a_protected_service_only_an_exit_needs_no_live_crash(failing, restart, count):
    assert len(examine(failing, {}, first=[50], restart=restart, protected={"kill": ["stub"]})) == count


def observe_loss(count):
    results = build_results("")
    if count:
        evidence = Evidence(kind="lost", summary="lost", details={"affected": [*range(count)]})
        results.verdicts = [Verdict(checker="set", valid="invalid", summary="lost", evidence=[evidence])]
        results.outcome = "invalid"
    return Observation(Path(), results)


def drain(triage, count_lost):
    for _ in range(40):
        triage.examine_waiting()
        if check := triage.choose_check(()):
            triage.learn(check, observe_loss(count_lost(check.point)))
        else:
            triage.examine_failed_control()


def open_triage(**fields):
    return Triage(Recording(Path(), SimpleNamespace(nodes=["n1"]), 0, 100, **fields), Signs(), Tally(), 6)


@pytest.mark.parametrize(
    ("known", "lost", "confirmed"),
    [({}, 190, [190]), ({}, 2, [1]), ({"lost-write": 1}, 190, [190]), ({"lost-write": 1}, 2, [])],
)
def test_a_control_that_loses_one_write_hides_no_backlog(known, lost, confirmed):
    triage = open_triage()
    triage.known, triage.known_losses = {*known}, known
    for _ in range(1 if known else 2):  # the control, and a real restart
        triage.learn(triage.choose_check(()), observe_loss(1))
    triage.learn(Check("first", Point("n1", 50, place="spool")), observe_loss(lost))
    drain(triage, lambda point: lost if point.place else 1)
    assert [one.count_lost_writes() for one in triage.confirmed] == confirmed


def test_a_small_loss_that_may_be_due_to_mmap_hides_no_backlog():
    triage = open_triage(has_mapped_writes=True)
    triage.learn(triage.choose_check(()), observe_loss(0))
    for place, lost in (("small", 1), ("spool", 190)):
        triage.learn(Check("first", Point("n1", 50, place=place)), observe_loss(lost))
        drain(triage, lambda point: 190 if point.place == "spool" else 0)
    assert {one.count_lost_writes() for one in (*triage.confirmed, *triage.doubted)} == {1, 190}


def crash_live(losses, failing_place=None, control_loss=0, **fields):
    """Return the triage of images with these losses by place, and the places of each round of live runs."""
    record = SimpleNamespace(nodes=["n1"])
    recording = Recording(Path(), record, 0, 100, protected={"kill": ["sink"]}, **fields)
    triage, rounds = Triage(recording, Signs(), Tally(), failures_max=6), []

    def learn(check, lost):
        triage.learn(check, observe_loss(lost))

    learn(triage.choose_check(()), control_loss)
    for place, lost in losses.items():
        learn(Check("first", Point("n1", 50, place=place)), lost)
    for _ in range(5):
        triage.examine_waiting()
        running = []
        while check := triage.choose_check(running):
            running.append(check)
        rounds.append([check.point.place for check in running])
        for check in running:
            learn(check, int(check.point.place == failing_place))
    assert not triage.list_unconfirmed()
    return triage, [*filter(None, rounds)]


def test_the_largest_losses_get_their_live_crashes_side_by_side():
    triage, rounds = crash_live({"a": 1, "b": 2, "c": 3, "d": 4, "e": 190}, "e")
    assert rounds == [["e", "d", "c", "b"]]
    assert [failure.point.place for failure in triage.confirmed] == ["e"]
    assert not triage.select_new(triage.doubted)


@pytest.mark.parametrize(("lost", "count"), [(2, 0), (190, 1)])
def test_small_losses_do_not_use_up_the_live_crashes_of_a_large_one(lost, count):
    triage, _ = crash_live(dict.fromkeys("abcd", 1))
    triage.learn(Check("first", Point("n1", 60, place="a")), observe_loss(lost))
    triage.examine_waiting()
    assert len(triage.examined) == count


def test_a_doubt_names_the_largest_loss():
    triage, _ = crash_live({"a": 1, "b": 190}, control_loss=1)
    assert not triage.confirmed
    assert triage.select_new(triage.doubted)[0].point.place == "b"


def test_a_doubted_control_hides_no_loss_at_a_place():
    triage, _ = crash_live({"a": 1, "b": 190}, "b", control_loss=1)
    assert [failure.point.place for failure in triage.confirmed] == ["b"]


@pytest.mark.parametrize(("control_loss", "is_in_doubt"), [(9, False), (0, True)])
def test_a_service_without_files_explains_only_what_the_control_shows_too(control_loss, is_in_doubt):
    triage, _ = crash_live({"a": 5}, control_loss=control_loss, fileless=["sink"])
    assert bool(triage.select_new(triage.doubted)) == is_in_doubt


def test_a_live_crash_confirms_an_exit_once_although_a_repeat_has_ended_meanwhile():
    recording = Recording(Path(), SimpleNamespace(nodes=["n1"]), 0, 100, protected={"kill": ["sink"]})
    triage, exited = Triage(recording, Signs(), Tally()), Observation(Path(), build_results("exit"))
    triage.learn(triage.choose_check(()), observe_loss(0))
    triage.learn(Check("first", Point("n1", 50, place="a")), exited)
    triage.examine_waiting()
    while (live := triage.choose_check(())).role == "earlier":
        triage.learn(live, exited)
    repeated = triage.choose_check([live])
    assert (live.role, repeated.role) == ("real restart", "repeat")
    triage.learn(repeated, exited)
    triage.learn(live, exited)
    assert triage.confirmed == [live.failure]


@pytest.mark.parametrize(
    ("known", "losses", "confirmed"),
    [({}, [1, 190, 2, 150], [190]), ({"lost-write": 1}, [2, 190], [190]), ({"lost-write": 100}, [190], [])],
)
def test_a_small_loss_hides_no_far_larger_one(known, losses, confirmed):
    triage = Triage(
        Recording(Path(), SimpleNamespace(nodes=["n1"]), 0, 100), Signs(), Tally(), failures_max=6
    )
    triage.known, triage.known_losses = {*known}, known
    triage.learn(triage.choose_check(()), observe_loss(0))
    for lost in losses:
        triage.learn(Check("first", Point("n1", 50, place=str(lost))), observe_loss(lost))
    for _ in range(20):
        triage.examine_waiting()
        if check := triage.choose_check(()):
            triage.learn(check, observe_loss(int(check.point.place or 0)))
    assert [failure.count_lost_writes() for failure in triage.confirmed] == confirmed
    assert not triage.list_unconfirmed()
