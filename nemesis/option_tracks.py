"""Turns the plain items of `--nemesis` into tracks, one for each kind, and gives them `--moment`."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace

from msgspec import structs

from splitbrain.harness import generator as gen
from splitbrain.harness.faults.kinds import get_fault_kind
from splitbrain.harness.faults.plan import NemesisError, Place, PlannedFault
from splitbrain.harness.faults.plan_text import parse_place
from splitbrain.harness.test import Package
from splitbrain.nemesis import moments
from splitbrain.nemesis.aiming import AimedFault, PlanNemesis
from splitbrain.nemesis.tracks import Track, TriggeredSchedule, schedule_tracks


def schedule_packages(whole: Package, parts: Sequence[Package], moment: Place | str | None = None) -> Package:
    """Return `whole`, which combines the nemeses of `parts`, with a track for each part's schedule.

    Raises NemesisError if `moment`, the value of `--moment`, does not fit the parts.
    """
    place = parse_place(moment) if moment and isinstance(moment, str) else moment or None
    parts = [part for part in parts if part.generator is not None]
    actions = [all(get_fault_kind(name).operator_action for name in part.kinds) for part in parts]
    if place and place.event == moments.ACTION and not (any(actions) and not all(actions)):
        raise NemesisError(
            "the trigger `action` needs an operator's action and a fault: maintenance,kill:one"
        )
    tracks: list[Track] = []
    aimed: dict[str, AimedFault] = {}
    series = {one.key: one for one in whole.series}
    for part, is_action in zip(parts, actions, strict=True):
        trigger = place and moments.build_trigger(place, is_action, actions)
        for track in _list_tracks(part):
            assert track.key is not None
            if trigger:
                fault = PlannedFault(part.name, trigger=trigger)
                aimed[track.key] = one = AimedFault(fault, whole.nemesis, track.key, lengthens_run=True)
                track = structs.replace(track, find_watch=one.find_watch)
                if track.key in series:  # without a timeout, it would wait in vain alone
                    may_repeat = trigger.timeout is not None
                    series[track.key] = replace(
                        series[track.key], find_watch=one.find_watch, may_repeat=may_repeat
                    )
            tracks.append(track)
    return replace(
        whole,
        nemesis=PlanNemesis(whole.nemesis, aimed) if aimed else whole.nemesis,
        generator=schedule_tracks(tracks, shuffles_ties=True) if tracks else gen.EXHAUSTED,
        series=[*series.values()],
    )


def _list_tracks(part: Package) -> Sequence[Track]:
    if isinstance(part.generator, TriggeredSchedule):  # it is composed already
        return part.generator.tracks
    kind = min(part.kinds, default=part.name)
    return [Track(gen.to_generator(part.generator), key=kind, kind=kind)]
