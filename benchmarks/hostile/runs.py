"""Fuzz targets for the files that describe runs: night plans and scenarios.

Both are read as their commands read them, up to the point at which a run would start. A refusal that is not
one line is a finding, and so is a scenario that changes when it is written and read again.
"""

from __future__ import annotations

import json
from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import Any

from splitbrain import workloads
from splitbrain.harness import registry
from splitbrain.harness.campaigns.night import plan
from splitbrain.harness.faults.kinds import KINDS
from splitbrain.harness.options import list_option_names
from splitbrain.harness.scenarios import formatting, scenario
from splitbrain.nemesis import NemesisError
from splitbrain.nemesis.values import FAULTS

from .reader import NUMBERS, TESTS, Reader

_REMOTE_WORLDS = ("ssh", "docker")
"""Planning a run in these worlds connects to the hosts or the engine, to ask for their capabilities."""

_PLANS = (
    'budget = "1h30min"\n[[runs]]\nworld = "sim"\nworkload = "register,set"\nnemesis = ["kill", "swarm"]\n'
    'seeds = 2\nnodes = 3\nservers = 1\nrate = 1.5\ninterval = 2\n"time-limit" = 5\nmoment = "election"\n',
    '[[runs]]\nworld = "sim"\nworkload = "register"\nnemesis = "partition:halves,network"\ndatacenters = 2\n'
    'wan-latency = 10\nconcurrency = 2\nreads = "stale"\nop-timeout = 1\nbug = ""\n',
    'survey = false\n[[runs]]\nsystem = "etcd"\nworld = "netns"\nworkload = "append"\nnemesis = "upgrade"\n'
    'setting = ["a=1"]\nupgrade-to = "a=2"\nagent = "agent -x"\n',
    '[[runs]]\nsystem = "maelstrom"\nworkload = "echo"\nagent = "node"\nsetting = ["convergence=1"]\n',
    'runs = [{system = "memory", workload = "set"}]\n',
    "budget: 1h\nruns:\n  - world: sim\n",
)
_FAULTS = [
    ["start-partition", {"cut": [["n1", "n2"]]}],
    ["start-network", {"links": [["n1", "n2"]], "delay_ms": 5, "flap_seconds": 1}],
    ["start-network", {"links": "all", "reset_seconds": 1}],
    *([kind.start_operation_name, {"nodes": ["n1"]}] for kind in KINDS.values()),
    [KINDS["clock"].start_operation_name, {"clocks": {"n1": {"offset": 1}}}],
    [KINDS["disk"].start_operation_name, {"nodes": ["n1"], "condition": "rotten"}],
    [KINDS["membership"].start_operation_name, {"nodes": ["n1"], "change": "replace"}],
]
_SCENARIO = {
    "workload": "append",
    "time_limit": 1,
    "nodes": 4,
    "servers": 1,
    "datacenters": 2,
    "extra": {"a": "1"},
    "left_out": ["n2"],
    "operations": [[0, 0, "txn", None, [["append", 1, 2], ["r", 1, None]]], [0.5, 1, "txn", "k", [1, 2]]],
    "departures": [["n1>n2 datagram", 1, "late", 1.5]],
}

_NAMES = [*registry.SYSTEMS, *registry.WORLDS, *workloads.get_workload_class_paths(), *KINDS]
_VALUES = [*NUMBERS, *b'true false [] {} "" "1" [1] [1,2] [[1]] ["n1"] "\\u001b" "a:b" ","'.split(), b"\n"]
_PLAN_WORDS = [
    *map(str.encode, [*list_option_names("plan"), *_NAMES]),
    *b"seeds budget survey all none swarm leader nan inf 1e-320 2026-01-31 {a=1}".split(),
    *_VALUES * 4,
]
_SCENARIO_WORDS = [
    *map(str.encode, [*scenario.Scenario.__struct_fields__, *_NAMES, *FAULTS]),
    *b"n1 n2 n9 nodes cut links clocks note target leader cas txn write".split(),
    *[b"null", b'{"a":1}', b'{"nodes":1}', b"[" * 90 + b"]" * 90, *_VALUES] * 4,
]


def _prepare() -> None:
    """Probe this machine once, and confine the registry to built-in names.

    A `module:Class` in an input would otherwise be imported and called.
    """
    plan.read(None, [], seed=1)
    proconsul = registry.create_system("proconsul")
    bugs = proconsul.list_deliberate_bugs()  # listed by a child process
    type(proconsul).list_deliberate_bugs = lambda self: bugs  # type: ignore[method-assign]
    find = registry.instantiate_class_by_name

    def find_built_in(kind: str, name: str, table: Mapping[str, str], protocol: type) -> Any:
        if name not in table or (kind == "world" and name in _REMOTE_WORLDS):
            raise registry.UnknownName(f"the fuzzer has no {kind} {name!r}")
        return find(kind, name, table, protocol)

    registry.instantiate_class_by_name = find_built_in


def _read_plan(data: bytes) -> None:
    path = Path("night.toml")
    path.write_bytes(data)
    try:
        entries = plan.read(path, [], seed=1).entries
    except plan.PlanError as error:
        assert str(error).isprintable() and str(error).startswith(str(path)), error
        return
    plan.parse_entry_options(entries[0], Path("store"))


def _read_scenario(data: bytes) -> None:
    path = Path("scenario.json")
    path.write_bytes(data)
    try:
        found = scenario.read(path)
    except scenario.BrokenScenario as error:
        assert str(error).startswith(str(path)), error
        return
    try:
        if found.script is None:  # as in `splitbrain replay`
            found.build_test(found.world)
    except (registry.UnknownName, NemesisError):
        return
    found.index_packet_and_disk_faults()
    formatting.format_timeline(found)
    scenario.write(found, path)
    assert scenario.read(path) == found, "a scenario changed"


def _plan_seeds() -> list[bytes]:
    return [*map(str.encode, _PLANS), _PLANS[0].encode("utf-16")]


def _scenario_seeds() -> Iterator[bytes]:
    for fault in _FAULTS:
        yield json.dumps({**_SCENARIO, "faults": [[0.1, *fault]]}).encode()
    for directory in ("harness/simulation", "support/mutants"):
        yield from (file.read_bytes() for file in (TESTS / directory).rglob("*.json"))


# A plan of a few bytes can name hundreds of runs, and each is assembled under instrumentation.
PLAN = Reader(_read_plan, _plan_seeds, _PLAN_WORDS, _prepare, slow_seconds=10.0)
SCENARIO = Reader(_read_scenario, _scenario_seeds, _SCENARIO_WORDS, _prepare)
