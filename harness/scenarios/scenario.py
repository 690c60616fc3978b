"""Scenarios: readable, editable descriptions that determine a simulated run.

A seeded run draws its operations, faults and departures at random, and is recorded as a scenario. A
*departure* is an injected deviation, such as a dropped packet or a slow fsync. Running the scenario repeats
all three without drawing them. The remaining randomness comes from the scenario's `entropy`: the agents' own
random choices, link latencies, and which unsynced bytes survive a power cut.

The file is JSON. Times are seconds since the first operation, with nanosecond precision.
"""

from __future__ import annotations

import asyncio
import math
import re
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, replace
from operator import attrgetter
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Annotated, Any

import msgspec

from splitbrain.harness import limits, registry, trust
from splitbrain.harness.assembly import (
    build_in_process_checkers,
    build_test,
    create_configured_world,
    new_test_record,
    probe_world_capabilities,
)
from splitbrain.harness.faults import values as fault_values
from splitbrain.harness.faults.kinds import KILL, MAINTENANCE, STARTUP_KINDS
from splitbrain.harness.faults.timeline import is_fault_start, parse_fault_name
from splitbrain.harness.generator import Operation, nanoseconds
from splitbrain.harness.history import History, json_text
from splitbrain.harness.history.op import decode_lines
from splitbrain.harness.options import limits as run_limits
from splitbrain.harness.run.checking import (
    check_history_and_decide_outcome,
    is_unknown_due_to_unresponsive_nodes,
)
from splitbrain.harness.run.loop import run_synchronously
from splitbrain.harness.run.progress import PhaseRecorder
from splitbrain.harness.scenarios.fault_script import (
    FaultScript,
    ScriptStep,
    find_schedule_errors,
    find_step_field_errors,
)
from splitbrain.harness.scenarios.functions import list_functions
from splitbrain.harness.scenarios.names import make_file_stem
from splitbrain.harness.scenarios.recording import PhaseTimes, extract_faults, extract_leader_lookups
from splitbrain.harness.scenarios.script import Invocation, ScriptedGenerator
from splitbrain.harness.store import KEPT, Results, TestRecord, paths
from splitbrain.harness.store.signatures import LACKS_EVIDENCE, list_failure_signatures
from splitbrain.harness.store.spec import PLACEMENT_FIELDS, BaseSpec, Spec, generate_node_names
from splitbrain.harness.systems.lookups import LeaderLookup
from splitbrain.harness.test import Script, Test
from splitbrain.harness.text_files import UnsupportedEncoding, read_text
from splitbrain.harness.verdict import Evidence
from splitbrain.harness.worlds import World
from splitbrain.harness.worlds.sim import Sim
from splitbrain.harness.worlds.sim.departures import IoFault, Kind
from splitbrain.harness.worlds.sim.loop import disable_automatic_gc

VERSION = 6
"""Version 2 added `healed`, `rejoined` and `lookups`, and version 3 `script`. Version 4 added `client`,
`assertions`, `names` and `placement`, version 5 `startup`, and version 6 `script.background`. Their defaults
give an older file its meaning."""

MILLISECOND_NS = 1_000_000


class BrokenScenario(Exception):
    """An invalid scenario file. The message names the file and the error."""


class Fault(msgspec.Struct, frozen=True, array_like=True, forbid_unknown_fields=True):
    """A nemesis operation in a scenario, stored as `[at, f, value]`.

    `at` is the time in seconds, and `f` is the operation's name, such as "start-kill". `value` names the
    exact nodes or links to hit, in the format that `splitbrain.nemesis` describes.
    """

    at: Annotated[float, msgspec.Meta(ge=0)]
    f: str
    value: Any = None

    @property
    def kind(self) -> str:
        """The name of the nemesis package that handles this fault."""
        return parse_fault_name(self.f)


class PacketOrDiskFault(msgspec.Struct, frozen=True, array_like=True, forbid_unknown_fields=True):
    """A small fault that the simulator injects into one event, such as dropping a packet or delaying a disk
    sync.

    It is stored as `[place, number, kind, delay_ms]`. For example, the place "n1>n2 datagram" and the number
    3 mean the third datagram from n1 to n2.
    """

    place: str
    number: Annotated[int, msgspec.Meta(ge=1)]
    kind: Kind
    delay_ms: Annotated[float, msgspec.Meta(ge=0)] = 0.0


class Scenario(BaseSpec, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """The operations, faults and parameters of one run.

    Only the simulator repeats it exactly. A regression test builds a scenario and simulates it:

        scenario = Scenario(
            workload="register",
            time_limit=2.0,
            operations=[Invocation(0.1, 0, "write", "x", 1), Invocation(1.0, 1, "read", "x")],
            faults=[Fault(0.5, "start-kill", {"nodes": ["n1"]})],
        )
        assert simulate(scenario).failure is None
    """

    version: int = VERSION
    failure: str | None = None
    """The failure signature of the recorded run (`RunResult.shown`)."""
    world: str = "sim"
    """The world in which the scenario was recorded. Replay and shrinking use it by default."""
    workload: str
    nodes: int = 5
    """The total number of nodes in all datacenters."""
    names: list[str] = msgspec.field(default_factory=list)
    """The nodes' names, if they are those of Compose services."""
    placement: dict[str, str] = msgspec.field(default_factory=dict)
    """The options with which the docker world creates the nodes, such as "compose" (`PLACEMENT_FIELDS`)."""
    rate: float = 20.0
    """Operations per second in the final phase, whose operations the scenario does not list."""
    time_limit: float
    entropy: int = 0
    safety_only: bool = False
    final: bool = True
    """Whether the workload's final operations follow."""
    left_out: list[str] = msgspec.field(default_factory=list)
    """The nodes that are killed after the heal, and restarted once the others have recovered without them."""
    recovered: float = 0.0
    """The earliest time at which the recovery may end. Some systems need a period of reads to recover."""
    healed: float = 0.0
    """The earliest time at which the faults are healed. It is capped at `time_limit`."""
    rejoined: float = 0.0
    """The earliest time at which the nodes in `left_out` are restarted."""
    startup: list[Fault] = msgspec.field(default_factory=list)
    """The faults while the cluster forms, timed from the start of its processes (simulator only)."""
    operations: list[Invocation] = msgspec.field(default_factory=list)
    faults: list[Fault] = msgspec.field(default_factory=list)
    departures: list[PacketOrDiskFault] = msgspec.field(default_factory=list)
    lookups: list[LeaderLookup] = msgspec.field(default_factory=list)
    script: FaultScript | None = None
    """The faults to repeat while the workload generates operations at `rate`. It replaces all the lists."""

    @property
    def nemesis(self) -> str:
        """The kinds of fault in the scenario, as a value for `--nemesis`."""
        kinds = {fault.kind for fault in self.faults} | ({KILL.name} if self.left_out else set())
        kinds |= {parse_fault_name(step.f) for step in self.script.all_steps} if self.script else set()
        return ",".join(sorted(kinds)) or "none"

    @property
    def node_names(self) -> list[str]:
        return self.names or generate_node_names(self.nodes, self.datacenters)

    @property
    def wall_clock_seconds(self) -> float:
        """The length of the main phase in wall-clock seconds: `time_limit` divided by `speed`."""
        return self.time_limit / self.speed

    def describe_size(self) -> str:
        """Describe the scenario's size, as in "3 nodes, 2 operations, 1 fault, 0 departures".

        "Departures" are the simulator's packet and disk faults.
        """
        faults = len(self.startup) + len(self.faults)
        parts = [(self.nodes, "node"), (len(self.operations), "operation"), (faults, "fault")]
        parts.append((len(self.departures), "departure"))
        if self.script is not None:
            parts = [(self.nodes, "node"), (len(self.script.faults), "fault")]
        return ", ".join(f"{count} {what}{'s' * (count != 1)}" for count, what in parts)

    def build_test_record(self, world: str) -> TestRecord:
        """Return the record for a run of this scenario in `world`. Raises `registry.UnknownName`."""
        spec = self._build_spec(world)
        return msgspec.structs.replace(
            new_test_record(spec),
            name=f"{make_file_stem(self.workload)}-scenario",
            adopted=spec.compose is not None,
            **({} if world == "sim" else probe_world_capabilities(self.create_world(world), self.nemesis)),
        )

    def create_world(self, world: str) -> World:
        """Return the real world called `world`, configured for this scenario. Raises
        `registry.UnknownName`."""
        return create_configured_world(self._build_spec(world))

    def _build_spec(self, world: str) -> Spec:
        return Spec(
            **self.get_base_fields() | (self.placement if world == self.world else {}),
            seed=self.entropy,
            world=world,
            workload=self.workload,
            nemesis=self.nemesis,
            nodes=self.node_names,
            rate=self.rate,
            time_limit=self.time_limit,
        )

    def build_test(self, world: str = "sim") -> Test:
        """Build the test that replays this scenario. Raises `registry.UnknownName` or
        `nemesis.NemesisError`."""
        if self.script is not None:
            raise ValueError("a scenario with a script is run by splitbrain.harness.shrinking.script_runs")
        test = build_test(self.build_test_record(world))
        # An edited file may be out of order, and a generator waits for its first entry.
        operations = tuple(sorted(self.operations, key=attrgetter("at")))
        faults = _schedule_faults(self.faults)
        core = Operation(KILL.start_operation_name, {"nodes": self.left_out}) if self.left_out else None
        forming = None
        if self.startup and world == Sim.name:
            early = msgspec.structs.replace(self, faults=self.startup, left_out=[]).build_test_record(world)
            forming = replace(build_test(early).nemesis, generator=_schedule_faults(self.startup))
        return replace(
            test,
            script=Script(
                ScriptedGenerator(operations),
                faults,
                self.final,
                recovered_ns=nanoseconds(self.recovered),
                healed_ns=nanoseconds(min(self.healed, self.time_limit)),
                rejoined_ns=nanoseconds(min(self.rejoined, self.recovered)),
                lookups=sorted(self.lookups, key=attrgetter("at")),
                requires_evidence=self.failure == _NO_EVIDENCE,
            ),
            nemesis=replace(test.nemesis, core=core, safety_only=self.safety_only, asked=(), startup=forming),
        )

    def index_packet_and_disk_faults(self) -> dict[tuple[str, int], IoFault]:
        """Return the scenario's packet and disk faults, keyed by (place, event number), for the simulator."""
        return {
            (one.place, one.number): IoFault(one.kind, round(one.delay_ms * MILLISECOND_NS))
            for one in self.departures
        }

    # The names of earlier releases.
    size = describe_size
    record = build_test_record
    test = build_test
    departed = index_packet_and_disk_faults


def _schedule_faults(faults: Sequence[Fault]) -> list[Operation]:
    ordered = sorted(faults, key=attrgetter("at"))
    return [Operation(fault.f, fault.value, time=nanoseconds(fault.at)) for fault in ordered]


_NO_EVIDENCE = "unknown: evidence"
"""The failure of a run that lacked only the evidence for a pass."""

_PLACE = re.compile(r"(\S+)>(\S+) (?:datagram|stream)|(\S+) sync")
"""The syntax of a departure's place. See `harness.worlds.sim.departures`."""


def read(path: Path) -> Scenario:
    """Read and validate a scenario file. Raises BrokenScenario, or OSError if the file cannot be read."""
    try:
        data = read_text(path, limits.SCENARIO_SIZE).encode()
        json_text.check_json_limits(path, data)
        _check_version(path, data)
        scenario = msgspec.json.decode(data, type=Scenario)
    except (UnsupportedEncoding, limits.LimitExceeded, limits.InvalidSetting) as error:
        raise BrokenScenario(str(error)) from error
    except msgspec.MsgspecError as error:
        offset = re.search(r" \(byte (\d+)\)$", str(error))
        if offset is None:
            raise BrokenScenario(f"{path}: {error}") from error
        line = data.count(b"\n", 0, int(offset[1])) + 1
        raise BrokenScenario(f"{path}:{line}: {str(error).removesuffix(offset[0])}") from error
    validate(scenario, path)
    return scenario


def validate(scenario: Scenario, path: Path) -> None:
    """Raise BrokenScenario if the scenario from `path` exceeds a limit or has an invalid value."""
    try:
        _check_limits(path, scenario)
    except (limits.LimitExceeded, limits.InvalidSetting) as error:
        raise BrokenScenario(str(error)) from error
    for wrong in _iter_value_errors(scenario):
        raise BrokenScenario(f"{path}: {wrong}")


class _VersionHeader(msgspec.Struct):
    """The `version` field of a scenario file, which is decoded first because every file format has it."""

    version: int = VERSION


def _check_version(path: Path, data: bytes) -> None:
    """Raise BrokenScenario for an unknown version, whatever other fields the file has."""
    version = msgspec.json.decode(data, type=_VersionHeader).version
    if not 1 <= version <= VERSION:
        remedy = ": use the newer version of splitbrain that wrote it" if version > VERSION else ""
        raise BrokenScenario(f"{path}: version {version}; this program knows versions 1 to {VERSION}{remedy}")


def _check_limits(path: Path, scenario: Scenario) -> None:
    """Raise LimitExceeded if the scenario exceeds an input limit.

    The limits cover the numbers of nodes and clients, all times, and the length of the fault schedule.
    """
    run_limits.check_node_count(scenario.nodes, scenario.world, f"{path}: nodes")
    limits.CLIENTS.check(scenario.concurrency, f"{path}: concurrency")
    seconds = {
        name: abs(getattr(scenario, name))
        for name in ("time_limit", "operation_timeout", "recovered", "healed", "rejoined")
    }
    for name in ("startup", "operations", "faults", "lookups"):
        seconds[name] = max((one.at for one in getattr(scenario, name)), default=0)
    seconds["departures"] = max((one.delay_ms for one in scenario.departures), default=0) / 1000
    steps = scenario.script.all_steps if scenario.script else ()
    seconds["script"] = max((max(step.after, step.delay, step.jitter) for step in steps), default=0)
    seconds["wan_latency"] = abs(scenario.wan_latency) / 1000
    for name, time in seconds.items():
        limits.SCENARIO_TIME.check(math.ceil(time), f"{path}: {name}")
    if scenario.nemesis != "none":
        run_limits.check_fault_count(scenario.time_limit, None, f"{path}: time_limit")


def _iter_value_errors(scenario: Scenario) -> Iterator[str]:
    """Yield a message for each value that has the right type but is invalid."""
    for name, least in (("nodes", 1), ("servers", 1), ("concurrency", 1)):
        if getattr(scenario, name) < least:
            yield f"{name} is {getattr(scenario, name)}; at least {least} is needed"
    if scenario.datacenters < 1 or scenario.nodes % scenario.datacenters:
        yield f"{scenario.nodes} nodes cannot be divided evenly among {scenario.datacenters} datacenters"
    elif scenario.servers * scenario.datacenters > scenario.nodes:
        yield f"servers is {scenario.servers}; there are only {scenario.nodes} nodes"
    for name in ("rate", "time_limit", "operation_timeout"):
        if not getattr(scenario, name) > 0:
            yield f"{name} is {getattr(scenario, name):g}; it must be more than 0"
    for name in scenario.placement.keys() - set(PLACEMENT_FIELDS):
        yield f"placement: no {name[:80]!r}; there are {', '.join(PLACEMENT_FIELDS)}"
    if scenario.names and ("compose" not in scenario.placement or len({*scenario.names}) != scenario.nodes):
        yield f"names: must be the {scenario.nodes} nodes of the Compose file in `placement`"
    if scenario.placement and scenario.script is None:
        yield "placement: only a scenario with a script can have it"
    nodes = scenario.node_names
    functions = list_functions(scenario.workload)
    for number, invocation in enumerate(scenario.operations):
        if functions is not None and invocation.f not in functions:
            known = f"the workload {scenario.workload} has {', '.join(functions)}"
            yield f"operation {number}: no {invocation.f[:80]!r}; {known}"
        if not 0 <= invocation.thread < scenario.concurrency:
            yield f"operation {number}: thread {invocation.thread} of {scenario.concurrency}"
    for number, fault in enumerate(scenario.faults):
        yield from _iter_fault_errors(f"fault {number}", fault.f, fault.value, nodes)
    yield from _iter_startup_errors(scenario.startup, nodes)
    if scenario.script is not None:
        yield from _iter_script_errors(scenario, scenario.script, nodes)
    for number, departed in enumerate(scenario.departures):
        place = _PLACE.fullmatch(departed.place)
        if place is None or not {name for name in place.groups() if name} <= {*nodes}:
            yield (
                f"departure {number}: no place {departed.place!r}; places are 'n1>n2 datagram', "
                f"'n1>n2 stream' and 'n1 sync', of n1 to {nodes[-1]}"
            )
    for number, lookup in enumerate(scenario.lookups):
        if lookup.node not in nodes:
            yield f"lookup {number}: there is no node {lookup.node}"
    for name in scenario.left_out:
        if name not in nodes:
            yield f"left_out: there is no node {name}"


def _iter_fault_errors(place: str, f: str, value: Any, nodes: Sequence[str]) -> Iterator[str]:
    if f not in fault_values.FAULTS:
        yield f"{place}: no {f!r}; there are {', '.join(sorted(fault_values.FAULTS))}"
    elif why := fault_values.validate_fault_value(f, value, nodes):
        yield f"{place}, {f}: {why}"


def _iter_startup_errors(faults: Sequence[Fault], nodes: Sequence[str]) -> Iterator[str]:
    kinds = [kind.name for kind in STARTUP_KINDS]
    for number, fault in enumerate(faults):
        place = f"startup {number}"
        yield from _iter_fault_errors(place, fault.f, fault.value, nodes)
        if fault.kind not in kinds:
            yield f"{place}: {fault.f} needs a working cluster; use {', '.join(kinds)}"
        elif is_fault_start(fault.f) and not isinstance(fault.value, dict):
            yield f"{place}: {fault_values.describe_explicit_value(fault.f)}"


def _iter_script_errors(scenario: Scenario, script: FaultScript, nodes: Sequence[str]) -> Iterator[str]:
    for name in ("startup", "operations", "faults", "departures", "lookups", "left_out", "moment"):
        if getattr(scenario, name):
            yield f"{name}: a scenario with a script cannot have it; remove one of the two"
    if scenario.world == Sim.name:
        yield "world: a script is for real processes, such as those of netns"
    if script.steps and not any(step.after for step in script.steps):
        yield "script: its steps repeat, so one of them must have an `after` of more than 0"
    for label, step in script.steps_by_label.items():
        yield from _iter_fault_errors(label, step.f, step.value, nodes)
        yield from (f"{label}, {step.f}: {why}" for why in find_step_field_errors(step, nodes))
    yield from find_schedule_errors(script, scenario.time_limit)


def encode(scenario: Scenario) -> bytes:
    """Encode the scenario as JSON. Each operation and fault gets its own line, to keep diffs small."""
    fields = msgspec.to_builtins(scenario)
    lines = []
    for name, value in fields.items():
        if name in ("startup", "operations", "faults", "departures", "lookups") and value:
            items = ",\n    ".join(msgspec.json.encode(item).decode() for item in value)
            lines.append(f'  "{name}": [\n    {items}\n  ]')
        elif name != "script":
            lines.append(f'  "{name}": {msgspec.json.encode(value).decode()}')
        elif scenario.script is not None:
            lines.append(f'  "{name}": {_encode_script(scenario.script)}')
    return ("{\n" + ",\n".join(lines) + "\n}\n").encode()


def _encode_script(script: FaultScript) -> str:
    head = msgspec.structs.asdict(script)
    lists = ""
    for name in ("background", "steps"):
        lines = [
            f"\n    {msgspec.json.encode(step.get_non_default_fields()).decode()}" for step in head.pop(name)
        ]
        if lines or name == "steps":
            lists += f',"{name}":[{",".join(lines)}\n  ]'
    return f"{msgspec.json.encode(head).decode()[:-1]}{lists}}}"


def write(scenario: Scenario, path: Path) -> None:
    """Write the scenario to a file atomically. Raises OSError."""
    paths.write_atomically(path, encode(scenario))


def check_trust(scenario: Scenario, path: Path, world: str | None = None) -> None:
    """Raise `trust.TrustRequired` if the scenario, read from `path`, may run only with `--trust`.

    `world` is the world that the user chose, or None to use the one that the scenario names. Also raises
    `registry.UnknownName`.
    """
    trust.check_run_is_allowed(path, scenario, scenario.workload, None if world else scenario.world)
    for name, value in scenario.placement.items():
        raise trust.TrustRequired(path, name, value, "chooses the nodes' software")
    operations = getattr(registry.create_system(scenario.system), "operations", ())
    faults: list[Fault | ScriptStep] = [
        *scenario.faults,
        *(scenario.script.all_steps if scenario.script else ()),
    ]
    for fault in faults:
        if fault.f == MAINTENANCE.start_operation_name and operations:
            # The adapter gets this text, and may put it into a command.
            named = fault.value.get("condition") if isinstance(fault.value, dict) else fault.value
            named = named[-1] if isinstance(named, list) and named else named
            if named not in tuple(operations):
                raise trust.TrustRequired(
                    path, "maintenance", str(named), "is not an operation of the system"
                )


def suggest_trust_flag(path: Path, scenario: Scenario | None = None) -> list[str]:
    """Return the arguments to add to a suggested `replay` or `shrink` command: `["--trust"]` or `[]`.

    The flag is returned if those commands would refuse the scenario without it. Never call this for a
    scenario from elsewhere, only for one that the user's own run has just produced. If `scenario` is None, it
    is read from `path`.
    """
    try:
        return trust.list_trust_flag_if_required(lambda: check_trust(scenario or read(path), path))
    except (BrokenScenario, OSError):
        return []


# --- Running ------------------------------------------------------------------------------------------------


@dataclass(frozen=True)
class RunResult:
    """The result of running a scenario or a seed."""

    results: Results
    shown: str | None
    """The signature of the failure or allowed anomaly, such as "invalid: linearizable"; None for a valid run.
    The same bug always gives the same signature."""
    scenario: Scenario
    """The scenario recorded from this run."""
    history: History

    @property
    def failure(self) -> str | None:
        """A short name for the run's failure, such as "invalid: linearizable".

        It is None if the run was valid, or showed only an allowed anomaly.
        """
        return None if self.results.outcome in KEPT else self.shown

    @property
    def evidence(self) -> Evidence | None:
        """The first piece of evidence from the checker that reported the run's anomaly, or None."""
        named = (one for one in self.results.verdicts if self.shown == f"{one.valid}: {one.checker}")
        return next((evidence for verdict in named for evidence in verdict.evidence), None)

    @property
    def failure_key(self) -> tuple[str | None, object]:
        """A key that is equal for two runs that failed for the same reason.

        It is more specific than `self.failure`. For example, it differs for a stale read and a lost write,
        and for two crashes with different messages.
        """
        if self.evidence is not None:
            return self.shown, self.evidence.details.get("kind")
        return self.shown, list_failure_signatures(self.results)[0] if self.shown in (
            "crashed",
            "unknown",
        ) else None

    reason = failure_key  # the name of earlier releases


@dataclass(frozen=True)
class SimulatedRun(RunResult):
    """The result of a run in the simulator."""

    trace: int
    """A hash of the event loop's execution. Identical runs have the same hash."""
    seconds: float
    """The length of the run in virtual time."""
    traps_sprung: int
    """The number of power cuts that crash points triggered."""


def run_scenario(scenario: Scenario) -> RunResult:
    """Run the scenario in the world that it names, and check its history. Nothing is saved in the store.

    Raises the same exceptions as `simulate`.
    """
    if scenario.world == Sim.name:
        return simulate(scenario)
    return _run_and_check(
        scenario.build_test(scenario.world),
        scenario.build_test_record(scenario.world),
        registry.create_world(scenario.world),
    )


def simulate(scenario: Scenario) -> SimulatedRun:
    """Run the scenario in the simulator, and check its history.

    Raises KeyboardInterrupt after Ctrl-C, because the verdict of a partial run is not reproducible.
    """
    with disable_automatic_gc():
        return _simulate_test(
            scenario.build_test(), scenario.build_test_record("sim"), scenario.index_packet_and_disk_faults()
        )


def simulate_seed(record: TestRecord) -> SimulatedRun:
    """Simulate the run whose operations and faults are generated from the record's seed.

    Raises the same exceptions as `simulate`.
    """
    with disable_automatic_gc():
        return _simulate_test(build_test(record), record, None)


def _simulate_test(
    test: Test, record: TestRecord, departures: dict[tuple[str, int], IoFault] | None
) -> SimulatedRun:
    world = Sim(departures, tells=False)
    played = _run_and_check(test, record, world)
    assert world.cluster is not None and world.loop is not None
    return SimulatedRun(
        **vars(played),
        trace=world.loop.trace,
        seconds=world.loop.now_ns / 1e9,
        traps_sprung=world.cluster.traps_sprung,
    )


def _run_and_check(test: Test, record: TestRecord, world: World) -> RunResult:
    phases = PhaseRecorder()
    with TemporaryDirectory(prefix="splitbrain-") as scratch:
        directory = Path(scratch)
        try:
            problems = run_synchronously(test, world, directory, phases)
        except asyncio.CancelledError:  # Ctrl-C during setup, or a second Ctrl-C
            raise KeyboardInterrupt from None
        if any(problem.kind == "interrupted" for problem in problems):
            raise KeyboardInterrupt
        # `History.read` is lazy, and the file is about to be deleted.
        history = History(decode_lines((directory / "history.jsonl").read_bytes()))
    # The directory is gone, and its random name would make two runs of one seed differ.
    problems = [
        replace(
            one,
            message=one.message.replace(f"{scratch}/", ""),
            detail=one.detail and one.detail.replace(f"{scratch}/", ""),
        )
        for one in problems
    ]
    results = check_history_and_decide_outcome(
        history, build_in_process_checkers(test), problems, test.nemesis.safety_only
    )
    shown = compute_failure_signature(results, test.nemesis.safety_only)
    return RunResult(
        results, shown, build_scenario_from_run(record, test, history, phases, world, shown), history
    )


def compute_failure_signature(results: Results, safety_only: bool = False) -> str | None:
    """Return a short name for the run's failure, such as "invalid: linearizable", or None if it did not fail.

    Set `safety_only` if the system need not recover from the run's faults. The run then does not fail merely
    because the nodes have stopped responding.
    """
    if results.outcome == "valid" or (safety_only and is_unknown_due_to_unresponsive_nodes(results)):
        return None
    if results.outcome == "invalid":
        for problem in results.problems:
            if problem.kind == "violation":
                return f"invalid: {problem.detail}"
        for verdict in results.verdicts:
            if verdict.valid == "invalid" and verdict.outcome == "safety":
                return f"invalid: {verdict.checker}"
    for verdict in results.verdicts:
        if verdict.valid == results.outcome == "allowed":
            return f"allowed: {verdict.checker}"
    return _NO_EVIDENCE if list_failure_signatures(results) == [LACKS_EVIDENCE] else results.outcome


def build_scenario_from_run(
    record: TestRecord, test: Test, history: History, phases: PhaseRecorder, world: World, shown: str | None
) -> Scenario:
    """Build a scenario that repeats the operations and faults of a finished run.

    `shown` names the run's failure, such as "invalid: linearizable", or is None if it passed. It is stored in
    `Scenario.failure`.
    """
    departures = world.cluster.departures.happened if isinstance(world, Sim) and world.cluster else {}
    course = PhaseTimes.from_run(phases, history)
    faults, left_out = extract_faults(history, course.heal_event)
    final = phases.first.get("final", len(history))
    early = test.nemesis.startup.generator if test.nemesis.startup else []
    assert isinstance(early, list)
    return Scenario(
        **record.get_base_fields(),
        failure=shown,
        world=record.world,
        workload=record.workload,
        nodes=len(record.nodes),
        rate=record.rate,
        time_limit=max(record.time_limit, course.healed),
        entropy=record.seed,
        safety_only=test.nemesis.safety_only,
        final=test.script is None or test.script.final,
        recovered=course.recovered,
        healed=course.healed,
        left_out=left_out,
        rejoined=course.rejoined,
        startup=[Fault(one.time / 1e9, one.f, one.value) for one in early],
        operations=[
            Invocation(op.time / 1e9, op.process % record.concurrency, op.f, op.key, op.value)
            for op in history.ops[:final]
            if op.type == "invoke" and isinstance(op.process, int)
        ],
        faults=[Fault(at_ns / 1e9, f, value) for at_ns, f, value in faults],
        lookups=[*(test.script.lookups if test.script else ()), *extract_leader_lookups(history)],
        departures=[
            PacketOrDiskFault(place, number, departure.kind, departure.delay_ns / MILLISECOND_NS)
            for (place, number), departure in departures.items()
        ],
    )


# The names of earlier releases.
Played = RunResult
Simulated = SimulatedRun
shown_by = compute_failure_signature
spell_out = build_scenario_from_run
Departed = PacketOrDiskFault
