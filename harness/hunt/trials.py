"""Draws a trial, a short run with random options, from a seed.

Rules
-----
1. A trial is an ordinary run. Its options and its seed describe it completely.
2. The user's options are never drawn.
3. A trial has a few kinds of fault and a subset of the settings, because some features hide the bugs of
   others (Groce et al., "Swarm Testing", ISSTA 2012).
4. Faults that no system promises to survive (`nemesis.list_unsurvivable_fault_factories`) are not drawn.
5. The first trial has no drawn setting, and the second has all. So a system that does not start and a
   search space that it rejects show at once, and can be told apart (`harness.hunt.obstacles`).
6. A trial that could break no promise is drawn again, unless the user's options leave no other.
7. Later draws depend on the outcomes of earlier trials (`harness.hunt.experience`).
8. The styles of faults follow a low-discrepancy sequence, so that even a short hunt gives each its share.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import replace
from random import Random
from typing import Literal

from splitbrain.harness import assembly
from splitbrain.harness.faults.kinds import KINDS
from splitbrain.harness.hunt import speed
from splitbrain.harness.hunt.experience import TrialStatistics
from splitbrain.harness.hunt.fault_choices import CONSTANT_SKEW, Anomaly, TrialFaults
from splitbrain.harness.hunt.faults import draw_faults
from splitbrain.harness.hunt.space import TrialSpace
from splitbrain.harness.night import plan
from splitbrain.harness.options import Options, get_option_value, parse_options, resolve
from splitbrain.harness.store.night import EntryRecord, NightRecord
from splitbrain.harness.systems import Promise
from splitbrain.harness.test import Test, Workload

Settings = Literal["none", "all", "some"]

TIME_LIMIT_SECONDS = 18.0
"""The shortest main phase of a trial. Starting and checking it takes about half as long again."""
HIGH_LOAD_SECONDS = 8.0
"""The shortest main phase of a trial with a high load, which takes the processor time of several others."""

_EXTENDED_SECONDS_MAX = 50.0
"""The longest main phase to which `TrialFaults.turns` extends a trial."""
_LENGTHS = (2.0, 3.0, 3.0)
"""The main phase of a trial with faults, in units of `System.get_fault_duration_seconds`."""
_TURNS_MIN = 2.25
"""The fewest intervals in a trial: a lead-in and two faults."""
_TURNS_ENOUGH = 8
"""A trial with so many faults is not extended to one of `_LENGTHS`."""
_RATES = (0.25, 0.25, 0.5, 0.5, 0.5, 1.0, 1.0, 2.0)
"""In units of the workload's own rate. Operations take most of a trial's processor time."""
_LOWEST_RATE = 0.15
_HIGH_RATES = (4.0, 8.0)
_RATE_MAX = 1000.0
"""One event loop performs and records all operations, and does not get much further."""
_HIGH_LOAD_CHANCE = 1 / 8
_CLIENTS_PER_NODE = (1, 2, 4)
_HIGH_CLIENTS_PER_NODE = (4, 8)
_SETTING_CHANCES = (0.25, 0.5, 0.75, 1.0)
"""A trial draws one of them for all its settings, because some work needs several small thresholds."""
_CRASH_SETTINGS_CHANCE = 3 / 4
"""How often a trial that aims at lost writes has all `Setting.crash_values`, and few other settings."""
_LONG_FAULT_CHANCE = 1 / 2
_READ_MODE_CHANCE = 1 / 2
_EXPERIENCE_TRIALS = 1000
"""How many of the latest trials influence a draw."""
_ATTEMPTS = 50
"""How often a seed draws again after a combination that cannot run."""
_ATTEMPTS_IN_STYLE = 5
"""How many of those attempts keep the style of faults whose turn it is."""
_UNPROMISED_MAX = 3
"""How often a seed draws a trial whose violations would all be `allowed`, before it takes the first."""
_DETECTORS: Mapping[Anomaly, frozenset[str]] = {
    "lost write": frozenset({"append", "ids", "kafka", "queue", "revisions", "set", "stream"}),
    "stale read": frozenset({"register"}),
    "early expiry": frozenset({"leases"}),
}
"""The workloads that show a single occurrence of an anomaly. For a lost write, they must keep a record of
every acknowledged write. For a stale read, they must read often, also on a node where writes hang, and check
the reads in real-time order."""
_LIGHT_WRITERS = frozenset({"revisions"})
"""The detectors of lost writes that mostly watch or pause, and so build up no backlog at any rate."""
_NEED_TRUE_CLOCKS = frozenset({"agent", "leases", "model", "tokens"})
"""The workloads that check expiry times, which they cannot do under a clock fault."""
_PROMISES_TESTED = {"revisions": 3}
"""The workloads that test several promises at once, and get a share for each. `revisions` tests reads and
writes, the history of revisions, and watches."""
_STYLE_STEP = (5**0.5 - 1) / 2
"""The multiples of the golden ratio, modulo 1, spread evenly however many there are."""
_OF_TIMING = ("--interval=", "--fault-duration=", "--time-limit=")
_OF_MODEL = ("--concurrency=", "--rate=", "--setting=")


def draw_trials(space: TrialSpace, record: NightRecord) -> Iterator[EntryRecord]:
    """Yield random trials for a hunt until it reaches its trial limit, if it has one. Raises PlanError.

    Each draw increments `record.hunt.drawn`.
    """
    hunt = record.hunt
    assert hunt is not None
    while hunt.trials_max is None or len(record.entries) < hunt.trials_max:
        seed = Random(f"{hunt.seed}/trial/{hunt.drawn}").getrandbits(31)
        hunt.drawn += 1
        number, experience = len(record.entries), TrialStatistics(record.entries[-_EXPERIENCE_TRIALS:])
        settings: Settings = "none" if number == 0 else "all" if number == 1 else "some"
        style_quantile = (Random(f"{hunt.seed}/styles").random() + hunt.drawn * _STYLE_STEP) % 1
        yield draw_trial(space, seed, settings, experience, style_quantile)


def draw_trial(
    space: TrialSpace,
    seed: int,
    settings: Settings = "some",
    experience: TrialStatistics | None = None,
    style_quantile: float | None = None,
) -> EntryRecord:
    """Choose a random workload, faults and settings for one trial of a hunt, based on `seed`.

    `style_quantile` selects the fault pattern to try first; see `draw_faults`. Raises PlanError if no
    runnable trial fits the user's options.
    """
    random, given = Random(f"{seed}/hunt"), parse_options(space.fixed, "hunt")
    experience = experience or TrialStatistics()
    unpromised: list[EntryRecord] = []
    for attempt in range(_ATTEMPTS):
        nodes = random.choice(space.nodes)
        style = style_quantile if attempt < _ATTEMPTS_IN_STYLE else None
        faults = draw_faults(space, given, nodes, experience, random, style)
        if faults.needs_spare_nodes:
            nodes = max(space.nodes, key=lambda count: count or 0)
        is_high = _draw_is_high_load(space, faults, random)
        model = faults.model
        name = _draw_workload(space, faults, experience, random) if model is None else model.workload
        workload = assembly.find_workload(name)
        if name in _NEED_TRUE_CLOCKS and not get_option_value(given, "nemesis"):
            faults = replace(faults, names=[one for one in faults.names if one != CONSTANT_SKEW])
        words = [*_draw_timing_options(space, given, workload, faults, is_high, random)]
        if model is None:
            seconds = get_option_value(parse_options(words), "time-limit")
            words += _draw_load_options(given, nodes, workload, faults, is_high, seconds, random)
            words += _draw_settings(space, settings, name, faults, experience, random)
        else:
            nodes = get_option_value(parse_options(model.options), "nodes")
            words += [
                word for word in model.options if word.startswith(_OF_MODEL) and word not in space.fixed
            ]
        words += [f"--nodes={nodes}"] if nodes else []
        words += _draw_speed_option(space, words, settings, experience, seed)
        words += _draw_read_option(space, name, faults, seed) if settings == "some" else []
        # The user's options come last, so they override the drawn ones.
        options = parse_options([*words, *space.fixed])
        entry = plan.build_entry(options, name, seed)
        if entry.state != "planned":
            continue
        test = assembly.build_test(resolve.build_test_record(options, name, entry.nemesis))
        promise = test.promise
        if (longer := _make_room_for_long_fault(words, given, test, faults, seed)) is not None:
            entry = plan.build_entry(parse_options([*longer, *space.fixed]), name, seed)
        if not get_option_value(given, "nemesis") and _has_unsupported_power_cuts(entry, promise):
            # A kill must take the power cut's place, or the system would get far fewer crashes than others.
            space = space.copy_without_power_cuts()
            continue
        if promise is None or promise.given or settings != "some":
            return entry
        unpromised.append(entry)
        if len(unpromised) == _UNPROMISED_MAX:
            break
    if unpromised:
        return unpromised[0]
    raise plan.PlanError(entry.reason)


def _make_room_for_long_fault(
    words: Sequence[str], given: Options, test: Test, faults: TrialFaults, seed: int
) -> list[str] | None:
    """Return the drawn options `words` with a timing under which a fault outlasts the workload's bound.

    Return None if the drawn timing stays. A workload that needs more than the usual time tests little without
    such a fault, and always gets one. Any other also finds bugs under brief faults.
    """
    workload = test.workload
    bound = workload.long_fault_seconds(test.system, test.options)
    is_fixed = get_option_value(given, "interval") or get_option_value(given, "fault-duration")
    if not bound or is_fixed or faults.nemesis == "none":
        return None
    is_brief = faults.anomaly is not None or Random(f"{seed}/long").random() >= _LONG_FAULT_CHANCE
    if is_brief and workload.time_limit <= Workload.time_limit:
        return None
    # Without an interval and a duration, the nemesis makes every second fault long enough.
    seconds = max(assembly.compute_default_time_limit(workload, test.system, test.options), test.time_limit)
    return [*(word for word in words if not word.startswith(_OF_TIMING)), f"--time-limit={seconds:g}"]


def _has_unsupported_power_cuts(entry: EntryRecord, promise: Promise | None) -> bool:
    """Return whether the trial has power cuts although the system promises nothing after a power cut.

    Such a trial could show neither a safety violation nor a failure to recover.
    """
    kinds = (KINDS.get(name.partition(":")[0]) for name in entry.nemesis.split(","))
    if promise is None or not any(kind is not None and kind.loses_unsynced for kind in kinds):
        return False
    return any(
        one.after == "power cut" and one.count == 1 and not one.nodes and not one.recovers
        for one in promise.unless
    )


def _draw_workload(
    space: TrialSpace, faults: TrialFaults, experience: TrialStatistics, random: Random
) -> str:
    """Draw the workload for a trial with these `faults`.

    A workload with a long time limit is drawn less often, so that it gets only its share of the hunt's time.
    """
    suitable = [name for name in space.workloads if faults.anomaly and name in _DETECTORS[faults.anomaly]]
    if faults.needs_backlog:
        suitable = [name for name in suitable if name not in _LIGHT_WRITERS] or suitable
    weights = {
        name: space.shares[name]
        * _PROMISES_TESTED.get(name, 1)
        * experience.compute_workload_weight(name, faults.nemesis.split(","))
        / assembly.find_workload(name).time_limit
        for name in suitable or space.workloads
    }
    return experience.draw_underused_choice(weights, random, has_moment=bool(faults.moment))


def _draw_is_high_load(space: TrialSpace, faults: TrialFaults, random: Random) -> bool:
    if faults.nemesis == "none":  # such a trial can find only races
        return True
    # A high load occupies the machine, so it must not last through long faults.
    seconds = max(_TURNS_MIN, faults.turns) * (faults.duration + faults.quiet) * space.fault_seconds
    return seconds <= TIME_LIMIT_SECONDS and random.random() < _HIGH_LOAD_CHANCE


def _draw_load_options(
    given: Options,
    nodes: int | None,
    workload: Workload,
    faults: TrialFaults,
    is_high: bool,
    seconds: float,
    random: Random,
) -> Iterator[str]:
    size = (nodes or get_option_value(given, "nodes") or 5) * get_option_value(given, "datacenters")
    clients = size * random.choice(_HIGH_CLIENTS_PER_NODE if is_high else _CLIENTS_PER_NODE)
    factor = random.choice(_HIGH_RATES if is_high else _RATES)
    if workload.time_limit <= Workload.time_limit:
        # A trial that is long because of its faults needs no more operations than a short one.
        factor = max(_LOWEST_RATE, round(factor * min(1, TIME_LIMIT_SECONDS / seconds), 2))
    rate = workload.rate * factor
    if faults.needs_load:
        clients, rate = max(clients, size * max(_CLIENTS_PER_NODE)), max(rate, workload.rate * max(_RATES))
    if faults.needs_backlog:
        clients, rate = size * max(_HIGH_CLIENTS_PER_NODE), workload.rate * max(_HIGH_RATES)
    if faults.anomaly == "stale read":  # every node needs a reader and a writer, with requests in flight
        clients, rate = max(clients, 2 * size), max(rate, workload.rate)
    yield f"--concurrency={max(2, clients)}"
    yield f"--rate={min(rate, max(_RATE_MAX, workload.rate)):g}"


def _draw_timing_options(
    space: TrialSpace, given: Options, workload: Workload, faults: TrialFaults, is_high: bool, random: Random
) -> Iterator[str]:
    """Yield the command-line options for a trial's nemesis, the timing of its faults, and its time limit."""
    yield f"--nemesis={faults.nemesis}"
    yield f"--moment={faults.moment}"
    least = HIGH_LOAD_SECONDS if is_high else TIME_LIMIT_SECONDS
    # A workload that asks for more than the default time measures something slow.
    seconds = workload.time_limit if workload.time_limit > Workload.time_limit else least
    if faults.nemesis != "none":
        unit = space.fault_seconds or 1.0
        duration = get_option_value(given, "fault-duration") or faults.duration * unit
        interval = get_option_value(given, "interval") or float(f"{duration + faults.quiet * unit:.3g}")
        share = faults.duration / (faults.duration + faults.quiet)
        yield f"--interval={interval}"
        yield f"--fault-duration={interval * share:.3g}"
        length = min(_LENGTHS) if is_high else random.choice(_LENGTHS)
        seconds = max(seconds, min(unit * length, _TURNS_ENOUGH * interval), _TURNS_MIN * interval)
        if not is_high:
            seconds = max(seconds, min(faults.turns * interval, _EXTENDED_SECONDS_MAX))
    yield f"--time-limit={seconds:g}"


def _draw_speed_option(
    space: TrialSpace, words: Sequence[str], settings: Settings, experience: TrialStatistics, seed: int
) -> list[str]:
    """Draw a random speed for a trial, and return it as `["--speed=N"]`, or as `[]` for normal speed.

    `words` has the trial's other command-line options, whose request rate limits the speed. The hunt's first
    two trials, whose `settings` are "none" and "all", run at normal speed, to show whether the system starts.
    """
    if space.highest_speed == 1 or settings != "some" or not experience.may_speed_up:
        return []
    rate = get_option_value(parse_options([*words, *space.fixed]), "rate") or Workload.rate
    factor = speed.draw_speed(space.highest_speed, experience.slowdowns, rate, Random(f"{seed}/speed"))
    return [f"--speed={factor}"] if factor > 1 else []


def _draw_read_option(space: TrialSpace, workload: str, faults: TrialFaults, seed: int) -> list[str]:
    """Return `["--reads=MODE"]`, or `[]` for consistent reads."""
    modes, random = space.read_modes.get(workload, ()), Random(f"{seed}/reads")
    if faults.anomaly is not None:  # the anomaly could pass for an allowed stale read
        modes = [mode for mode in modes if mode != "stale"]
    return [f"--reads={random.choice(modes)}"] if modes and random.random() < _READ_MODE_CHANCE else []


def _draw_settings(
    space: TrialSpace,
    settings: Settings,
    workload: str,
    faults: TrialFaults,
    experience: TrialStatistics,
    random: Random,
) -> Iterator[str]:
    chance = {"none": 0.0, "all": 1.0, "some": random.choice(_SETTING_CHANCES)}[settings]
    preferred = space.crash_settings if settings == "some" and faults.anomaly == "lost write" else {}
    if preferred and random.random() < _CRASH_SETTINGS_CHANCE:
        chance = min(_SETTING_CHANCES)
    else:
        preferred = {}
    for name, values in space.settings.items():
        if name in preferred or random.random() < chance:
            words = [f"--setting={name}={value}" for value in preferred.get(name, values)]
            yield experience.draw_untried_setting(words, workload, faults.nemesis, random)
