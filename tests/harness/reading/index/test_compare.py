"""`splitbrain compare`: what changed between two runs, nights or versions."""

from __future__ import annotations

import pytest

from splitbrain.harness import cli
from splitbrain.harness.reading.index.compare import compute_fisher_p_value
from tests.support.nights import Nights


def compare(six_nights: Nights, one: str, other: str, capsys: pytest.CaptureFixture[str]) -> list[str]:
    assert cli.main(["compare", f"--store={six_nights.root}", one, other]) == 0
    return capsys.readouterr().out.splitlines()


def test_two_versions_are_compared_by_all_their_runs(
    six_nights: Nights, capsys: pytest.CaptureFixture[str]
) -> None:
    head, *told = compare(six_nights, "1.3", "memory 1.4", capsys)
    assert head == "memory 1.3 (8 runs) → memory 1.4 (8 runs)"
    assert "Acknowledged writes were lost: in 4 of 4 runs before, in 0 of 4 now" in told
    assert not [line for line in told if line.startswith("Stale reads")]


def test_of_two_nights_a_difference_may_be_chance(
    six_nights: Nights, capsys: pytest.CaptureFixture[str]
) -> None:
    head, *told = compare(six_nights, "2026-03-03", "20260304T220000", capsys)
    assert head == "night of 2026-03-03 22:00 (4 runs) → night of 2026-03-04 22:00 (4 runs)"
    assert (
        "Acknowledged writes were lost: in 0 of 2 runs before, in 2 of 2 now, which may be chance (33 %)"
        in told
    )


def test_two_runs_are_compared_by_their_folders(
    six_nights: Nights, capsys: pytest.CaptureFixture[str]
) -> None:
    one, other = (str(six_nights.root / "set-none" / f"202603{day}T220000") for day in ("03", "04"))
    told = compare(six_nights, one, other, capsys)
    assert told[0] == f"{one} (1 run) → {other} (1 run)"
    assert told[1].startswith("Acknowledged writes were lost: in 0 of 1 runs before, in 1 of 1 now")


def test_a_name_that_means_nothing_is_told_with_what_there_is(
    six_nights: Nights, capsys: pytest.CaptureFixture[str]
) -> None:
    assert cli.main(["compare", f"--store={six_nights.root}", "1.3", "2.0"]) == 64
    said = capsys.readouterr().err
    assert "2.0: neither a run's directory, nor a night, nor a version" in said
    assert "memory 1.3, memory 1.4" in said


def test_chance_is_that_of_fishers_exact_test() -> None:
    assert compute_fisher_p_value(3, 4, 1, 4) == pytest.approx(34 / 70)  # the lady tasting tea, both tails
    assert compute_fisher_p_value(8, 8, 0, 8) == pytest.approx(2 / 12870)
