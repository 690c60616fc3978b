"""Learns the places that trials reach, and aims the faults of later trials at them.

`harness.faults.places` says what a place is. A route is the choices of a trial that reached one: its
workload, size, load, settings, maintenance and faults. An aimed trial follows a route, with further faults at
some of the route's places. A recording follows one to get crash images there
(`harness.campaigns.hunt.images`).

To add a kind of place, add its row to `PLACE_KINDS` and to `faults.plan.ARMING_KINDS`, and let its nemesis
call `faults.places.note_places`.

Trials with drawn faults discover the constant texts of log lines. Those with `syscall` or crash images
discover calls, and `--nemesis=goroutine` discovers functions. A place of one service ends in `@SERVICE`;
without that ending, its name is a fault plan's `at`. The store's `places/` keeps them for later hunts, needs
no `--trust`, and can be deleted to start again. No trial aims at places if the user gives `--moment`,
`--interval`, `--fault-duration` or `--nemesis`, except at calls and functions if `--nemesis` names only
kinds.

No fault can be aimed at `open()`. In a file's name, `#` stands for a number or a random part. If a random
name looks like a word, each such file is a new place. A fixed name that looks random, such as `k8s`, is
masked too.

Rules
-----
1. The least tried place goes first, with its least tried entry. Rare and declared places have a head start.
2. Only a trial that passed becomes a route. Any other would mostly repeat its own outcome.
3. The faults of an aimed trial are optional, so the trial has a verdict even if it misses its places.
4. A stored route is used only if the hunt could have drawn its workload, size, settings and kinds of fault.
5. Requests have their own trials (`harness.campaigns.hunt.requests`). These aim at what their workload last
   sent.
"""

from __future__ import annotations

import dataclasses
import re
from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from contextlib import nullcontext
from dataclasses import dataclass
from functools import cache, partial
from itertools import groupby
from pathlib import Path
from random import Random

import msgspec
from msgspec.structs import replace

from splitbrain.harness import assembly
from splitbrain.harness.campaigns.hunt.draw import (
    Settings,
    draw_in_space,
    follow_route,
    force_plan,
    has_unsupported_power_cuts,
)
from splitbrain.harness.campaigns.hunt.experience import TrialStatistics
from splitbrain.harness.campaigns.hunt.space import TrialSpace
from splitbrain.harness.campaigns.night.plan import PlanError, Trial, parse_entry_options
from splitbrain.harness.faults.kinds import REQUEST, UPGRADE
from splitbrain.harness.faults.places import PlaceName, add_service
from splitbrain.harness.faults.plan import (
    ARMING_KINDS,
    FaultOption,
    FaultPlan,
    NemesisError,
    PlannedFault,
    Trigger,
)
from splitbrain.harness.faults.plan_text import format_plan, parse_place, parse_plan
from splitbrain.harness.faults.requests import CLIENT, KILL_CALLER, RequestPlace
from splitbrain.harness.options import WrongOption, resolve
from splitbrain.harness.store import FAILED, KEPT, StoreError, places
from splitbrain.harness.store.night import EntryRecord, NightRecord, PlaceCoverage, read_plan
from splitbrain.harness.store.places import PlaceRecord, PlaceTable, Route
from splitbrain.harness.support.terminal import make_printable
from splitbrain.nemesis.sampler import PlanSampler

AIMED = "places"
"""The name of an aimed trial's plan."""


@dataclass(frozen=True, slots=True)
class PlaceKind:
    """The entries of one kind of place. Earlier roles get their turn first, and earlier faults tend to."""

    faults: Sequence[str]
    """Each is a kind with any variants."""
    roles: Sequence[str]
    per_trial: int
    """How many places share a trial."""


PLACE_KINDS = {
    "log": PlaceKind(("kill", "pause", "partition", "power"), ("one", "leader", "follower"), 8),
    "call": PlaceKind(("syscall:hold-kill", "syscall:kill", "syscall:hold"), ("all", "leader", "one"), 6),
    "function": PlaceKind(("goroutine",), ("all", "leader", "follower"), 64),
}

_RARE_SHARE = 0.25
"""Places that at most this share of the trials reach are equally rare. The very rarest are mostly noise."""
_ROUTE_FAULTS_MAX = 10
_FRESH_TRIES = 6
"""A place with fewer tries keeps the hunt's aimed trials at their full pace."""
_NAMES_SHOWN = 20


@dataclass(frozen=True, slots=True)
class Aim:
    """A route, and the faults to add to it. They have no timing yet."""

    route: Route
    faults: Sequence[PlannedFault]


def drop_places(entry: EntryRecord) -> None:
    """Remove the places from a trial's record, which they would make large."""
    for trial in filter(None, (run.trial for run in entry.runs)):
        trial.reached, trial.hit, trial.tried = [], [], []


class PlaceSearch:
    """A hunt's view of the stored table. If the file is unusable, it warns once and learns in memory."""

    def __init__(
        self, space: TrialSpace, record: NightRecord, root: Path, warn: Callable[[str], None]
    ) -> None:
        self._space, self._record, self._root, self._warn = space, record, root, warn
        self._given = given = space.given
        self._seeds = [*space.events.values(), *space.moments.values()]
        self._kinds = {*PLACE_KINDS, REQUEST.name}
        if given.moment or given.interval or given.fault_duration:
            self._kinds = set()
        elif space.has_own_faults:  # a bare kind leaves open where it arms itself, but nothing else
            is_bare = {*given.nemesis.split(",")} <= {one for some in space.kinds.values() for one in some}
            self._kinds = {*ARMING_KINDS} if is_bare else set()
        self._path: Path | None = places.get_table_path(root, given.system, given.world)
        self.table = PlaceTable()
        try:
            self.table = places.read_table(self._path)
        except StoreError as error:
            self._abandon_file(error)

    def learn(self, entry: EntryRecord) -> None:
        """Move the places of a trial that has ended from its record into the table."""
        is_aimed = AIMED in entry.plan_names
        has_places = any(run.trial and (run.trial.reached or is_aimed) for run in entry.trial_runs[:1])
        if self._kinds and has_places and entry.cell is None:  # a cell is too slow and too light for a route
            try:
                with places.edit_table(self._path) if self._path else nullcontext(self.table) as table:
                    self._add_trial(table, entry)
                self.table = table
            except StoreError as error:
                self._abandon_file(error)
                self._add_trial(self.table, entry)
            assert self._record.hunt is not None
            self._record.hunt.places = self.summarize()
        drop_places(entry)

    def draw_trial(
        self, space: TrialSpace, seed: int, settings: Settings, experience: TrialStatistics
    ) -> Trial | None:
        """Draw a trial with faults at the least tried places, or return None if none can run."""
        random = Random(f"{seed}/places")
        if (aim := self.choose(space, random)) is None:
            return None
        try:
            sampler = PlanSampler(space.build_fault_space(aim.route.nodes, space.given, experience), random)
            plan = sampler.extend_plan(parse_plan(aim.route.plan), aim.faults)
            aimed = dataclasses.replace(space, given=force_plan(space.given, plan))
            entry, options = trial = draw_in_space(follow_route(aimed, aim.route), seed, settings, experience)
            test = assembly.build_test(resolve.build_test_record(options, entry.workload, entry.nemesis))
        except (PlanError, WrongOption, NemesisError):  # the adapter may have changed since then
            return None
        if has_unsupported_power_cuts(plan, test):
            return self.draw_trial(space.copy_without_power_cuts(), seed, settings, experience)
        entry.plan_names = [AIMED]
        return trial

    def choose(self, space: TrialSpace, random: Random) -> Aim | None:
        """Choose a route to the least tried place, and faults at its least tried places of each kind."""
        routes, known = self._find_routes(space), self.table.places
        pending = Counter(label for label, _ in self._list_pending_tries())
        trials = Counter(entry.workload for entry in self._record.entries)
        list_entries = cache(partial(self._list_entries, space))
        # The kind comes first, because thousands of functions would crowd out a few dozen calls.
        kinds = sorted(self._kinds & PLACE_KINDS.keys())
        random.shuffle(kinds)
        ranks = {
            label: (kinds.index(kind), self._compute_rank(label, pending[label]) + random.random() / 2)
            for label in known
            if (kind := _get_kind(label)) in kinds
        }
        due: dict[str, list[str]] = {}
        for label in sorted(ranks, key=ranks.__getitem__):
            kind, _, service = PlaceName.parse(label)
            for key in known[label].routes:
                if key in routes and list_entries(kind, service, routes[key].nodes):
                    due.setdefault(key, []).append(label)
        if not due:
            return None
        key = min(due, key=lambda key: (ranks[due[key][0]], trials[routes[key].workload] + random.random()))
        faults = []
        for kind, same_kind in groupby(due[key], _get_kind):
            labels = [*same_kind]
            service = PlaceName.parse(labels[0]).service
            labels = [label for label in labels if PlaceName.parse(label).service == service]
            del labels[PLACE_KINDS[kind].per_trial :]
            groups = [labels] if kind in ARMING_KINDS else [[label] for label in labels]
            entries = list_entries(kind, service, routes[key].nodes)
            faults += [self._build_fault(group, entries, random) for group in groups]
        return Aim(routes[key], faults)

    def list_unrecorded_routes(self, space: TrialSpace) -> list[Route]:
        """Return the routes to places that no recording has reached, first those with the most."""
        routes, known = self._find_routes(space), self.table.places.values()
        counts = Counter(
            key for place in known for key in place.routes if key in routes and not place.recorded
        )
        return [routes[key] for key, _ in counts.most_common()]

    def has_fresh_places(self) -> bool:
        known = [place for label, place in self.table.places.items() if _get_kind(label) in PLACE_KINDS]
        return not known or any(map(_is_fresh, known))

    def has_fresh_requests(self, workloads: Sequence[str]) -> bool:
        routes = {f"request:{name}" for name in workloads}
        return any(_is_fresh(place) for place in self.table.places.values() if routes & {*place.routes})

    @property
    def aims_at_requests(self) -> bool:
        """Whether the hunt may have trials whose only faults are those on requests."""
        is_open = "nemesis" not in self._given.given or self._given.nemesis == REQUEST.name
        is_possible = all(REQUEST.name in some for some in (self._kinds, *self._space.kinds.values()))
        return is_open and is_possible and not self._given.upgrade_to

    def list_due_requests(self, workload: str, action: str, random: Random) -> list[str]:
        """Return the places of a workload's requests, first those at which `action` was tried least."""
        pending, entry = Counter(self._list_pending_tries()), f"request:{action}"
        ranks, ends = {}, {*self._space.request_ends}
        spared = {CLIENT, *self._space.unkillable} if action == KILL_CALLER else ()
        for label, place in self.table.places.items():
            request = RequestPlace.parse(text := label.partition(":")[2])
            is_possible = request.request and {*request[1:]} <= ends and request.caller not in spared
            if f"request:{workload}" in place.routes and is_possible:
                tries = place.tries.get(entry, 0) + pending[label, entry]
                ranks[text] = tries + request.handicap + random.random() / 2
        return sorted(ranks, key=ranks.__getitem__)

    def summarize(self) -> PlaceCoverage:
        """Count the places, and name the first of those at which no fault has taken effect."""
        known = self.table.places
        unhit = sorted((label for label in known if not known[label].hits), key=self._compute_rank)
        missed = [label for label in unhit if known[label].tries]
        untried = [label for label in unhit if not known[label].tries]
        return PlaceCoverage(
            known=dict(Counter(map(_get_kind, known))),
            missed_count=len(missed),
            missed=missed[:_NAMES_SHOWN],
            untried_count=len(untried),
            untried=untried[:_NAMES_SHOWN],
        )

    def _abandon_file(self, error: StoreError) -> None:
        self._path = None
        self._warn(make_printable(f"This hunt does not save the locations that it learns: {error}"))

    def _compute_rank(self, label: str, pending: int = 0) -> float:
        """Return the place's position in the queue. A try outweighs its rarity."""
        place, (kind, text, _) = self.table.places[label], PlaceName.parse(label)
        share = place.reached / max(1, self.table.trials.get(kind, 0))
        tries = max(place.hits, sum(place.tries.values())) + place.wasted + pending - (text in self._seeds)
        # A name that only one trial had may contain a random part.
        return 3 * tries + 2 * max(_RARE_SHARE, share) + (place.reached < 2) / 2

    def _list_entries(
        self, space: TrialSpace, kind: str, service: str, nodes: int | None
    ) -> dict[str, float]:
        """Return the entries that are possible at a service's places, each with its delay in the order."""
        row, has_leader = PLACE_KINDS[kind], space.has_leader and (nodes or self._given.nodes) != 1
        roles = [role for role in row.roles if has_leader or role in ("one", "all")]
        if service:
            roles = [node for node, name in space.services.items() if name == service]
        # No fault aims at another project's program.
        victims = roles if service else space.services or roles
        kinds = () if {*space.third_party}.issuperset(victims) else self._list_kinds(space, nodes)
        return {
            f"{fault}:{role}": i / 4 + 2 * j
            for i, fault in enumerate(row.faults)
            for j, role in enumerate(roles)
            if _get_kind(fault) in kinds and space.survival.is_survived(role, _get_kind(fault))
        }

    def _list_kinds(self, space: TrialSpace, nodes: int | None) -> set[str]:
        """Return the usable kinds of fault. One that has only missed may yet hit a place that is known."""
        arming = {kind for kinds in ARMING_KINDS.values() for kind in kinds}
        return arming.intersection(self._space.kinds.get(nodes, ())).union(space.kinds.get(nodes, ()))

    def _build_fault(self, labels: Sequence[str], entries: dict[str, float], random: Random) -> PlannedFault:
        kind, tries = _get_kind(labels[0]), self.table.places[labels[0]].tries
        entry = min(entries, key=lambda one: (tries.get(one, 0), entries[one] + random.random()))
        texts = "|".join(PlaceName.parse(label).text for label in labels)
        place = parse_place(f"{kind}:{texts}", may_arm=True)
        return replace(parse_plan(f"{entry}[]").faults[0], trigger=Trigger(at=place))

    def _list_labels(self, fault: PlannedFault) -> list[str]:
        if not (place := fault.trigger.at) or not place.text:
            return []
        service = next(filter(None, map(self._space.services.get, fault.words)), "")
        return [add_service(f"{place.event}:{text}", service) for text in place.alternatives]

    def _iter_tries(self, entry: EntryRecord) -> Iterator[tuple[str, str]]:
        """Yield each place at which a trial aims, with its entry."""
        for fault in read_plan(entry).faults:
            for label in self._list_labels(fault):
                yield label, ":".join((fault.kind, *fault.variants, *fault.victims))

    def _list_pending_tries(self) -> list[tuple[str, str]]:
        running = (entry for entry in self._record.entries if entry.state in ("planned", "running"))
        return [pair for entry in running for pair in self._iter_tries(entry)]

    def _find_routes(self, space: TrialSpace) -> dict[str, Route]:
        return {key: route for key, route in self.table.routes.items() if self._is_allowed(space, route)}

    def _is_allowed(self, space: TrialSpace, route: Route) -> bool:
        try:
            plan, kinds = parse_plan(route.plan), self._list_kinds(space, route.nodes)
        except NemesisError:
            return False
        required = kinds if "nemesis" in self._given.given else kinds & {UPGRADE.name}
        return (
            route.workload in space.workloads
            and all(value in space.settings.get(name, ()) for name, value in route.settings.items())
            and required <= {*plan.kinds} <= kinds
            and 0 < len(plan.faults) <= _ROUTE_FAULTS_MAX
            and not any(isinstance(fault, FaultOption) for fault in plan.faults)
        )

    def _add_trial(self, table: PlaceTable, entry: EntryRecord) -> None:
        run = entry.trial_runs[0]
        assert run.trial is not None
        trial, planned = run.trial, [*self._iter_tries(entry)]
        # The history names an awaited line without its service.
        located = {":".join(PlaceName.parse(label)[:2]): label for label, _ in planned}
        hit = {located.get(label, label) for label in trial.hit}
        requests = [label for label in trial.reached if _get_kind(label) == REQUEST.name]
        for place in table.places.values() if requests else ():  # the application may have changed
            place.routes = [one for one in place.routes if one != f"request:{entry.workload}"]
        for label in filter(self._is_learnable, requests):
            place = table.places[label] = table.places.pop(label, PlaceRecord())
            place.reached += 1
            place.routes = sorted({*place.routes, f"request:{entry.workload}"})
        labels = {*filter(self._is_learnable, map(self._merge_with_seed, trial.reached))} - {*requests}
        if run.outcome in KEPT and (route := self._build_route(entry, hit)) is not None:
            key = f"{entry.seed}/{sum(table.trials.values())}"
            table.routes[key] = route
            for kind in {*map(_get_kind, labels)}:
                table.trials[kind] = table.trials.get(kind, 0) + 1
            for label in sorted(labels):
                place = table.places[label] = table.places.pop(label, PlaceRecord())
                place.reached += 1
                if AIMED not in entry.plan_names or not place.routes:  # or plans would keep growing
                    place.routes = [*place.routes, key][-places.ROUTES_MAX :]
        if trial.images:
            for label in labels & table.places.keys():
                table.places[label].recorded += 1
        is_repeat = run.outcome in FAILED and self._record.list_failure_names(run.folder) >= {*trial.symptoms}
        for label, name in _list_real_tries(planned, trial.tried):
            place = table.places.get(label, PlaceRecord())
            place.tries[name] = place.tries.get(name, 0) + 1
            place.wasted += is_repeat or label not in hit
        for label in sorted(filter(self._is_learnable, hit)):
            table.places.setdefault(label, PlaceRecord()).hits += 1  # after a failure, it has no route yet
        table.trim()

    def _is_learnable(self, label: str) -> bool:
        """Return whether a label is valid, and its service survives some fault at such a place."""
        kind, _, service = PlaceName.parse(label)
        if kind not in self._kinds or not re.match(places.LABEL, label):
            return False
        if service and kind in PLACE_KINDS:
            return any(self._list_entries(self._space, kind, service, nodes) for nodes in self._space.kinds)
        return True

    def _merge_with_seed(self, label: str) -> str:
        """Return the declared text in place of a template that contains it."""
        kind, text, service = PlaceName.parse(label)
        seeds = (seed for seed in self._seeds if kind == "log" and seed in text)
        return add_service(f"{kind}:{next(seeds, text)}", service)

    def _build_route(self, entry: EntryRecord, hit: set[str]) -> Route | None:
        options, space = parse_entry_options(entry, self._root), self._space
        spec = resolve.build_spec(options, entry.workload, entry.nemesis)
        faults = [
            one.to_planned_fault(every=spec.interval, duration=spec.fault_duration, is_irregular=True)
            if isinstance(one, FaultOption) and spec.interval
            else one
            for one in read_plan(entry).faults
            if not self._list_labels(one) or hit.intersection(self._list_labels(one))
        ]
        settings = (one.partition("=") for one in options.setting)
        fields = {
            "workload": entry.workload,
            "plan": format_plan(FaultPlan(tuple(faults))),
            "nodes": None if None in space.kinds else options.nodes,
            "settings": {name: value for name, _, value in settings if name in space.settings},
            "concurrency": spec.concurrency,
            "rate": spec.rate,
            "seconds": spec.time_limit,
        }
        try:
            route = msgspec.convert(fields, Route)
        except msgspec.ValidationError:  # the user has fixed a value beyond what a file may ask for
            return None
        return route if self._is_allowed(space, route) else None


def _get_kind(name: str) -> str:
    return name.partition(":")[0]


def _is_fresh(place: PlaceRecord) -> bool:
    return bool(place.routes) and sum(place.tries.values()) < _FRESH_TRIES


def _list_real_tries(planned: list[tuple[str, str]], armed: list[tuple[str, str]]) -> list[tuple[str, str]]:
    """Return a trial's tries. It may have had no time for some places, and chooses requests by itself too."""
    labels = {label for label, _ in armed}
    noted_kinds = {*map(_get_kind, labels)}
    return [(label, f"request:{action}") for label, action in armed if _get_kind(label) == REQUEST.name] + [
        (label, entry)
        for label, entry in planned
        if _get_kind(label) != REQUEST.name and (label in labels or _get_kind(label) not in noted_kinds)
    ]
