"""Parses a night's plan, a small TOML file, and expands it into runs.

    budget = "8h"                    # a run starts only if it can finish within this time
    survey = true                    # also the rows of `splitbrain survey`

    [[runs]]                         # one run for each combination of the listed values
    system = "mine:Store"
    workload = "register,set"        # as on the command line: two workloads
    nemesis = ["partition", "partition,kill"]        # two nemeses, the second of two kinds of fault
    nodes = [3, 5]

    [[runs]]
    world = "sim"
    workload = "all"
    nemesis = "swarm"
    seeds = 500                      # each of these runs sweeps 500 seeds

    [[hunts]]                        # a hunt for every combination; hunts come before the runs
    system = ["etcd", "nats"]
    budget = "30min"                 # for each hunt
    checklist = "only"               # or "first", the default, or "off"

    [[tests]]                        # pytest's tests, one at a time; they come before the runs too
    paths = ["tests/cluster"]
    args = "-m 'not slow'"
    timeout = "10min"                # for each test

Rules
-----
1. Keys are the options of a run, with the names and values that they have on the command line. A list gives
   one run for each of its values. The exception is `setting`, whose values all
   apply to the same run.
2. A mistake is reported before anything runs, in one sentence that names the file, the table and the key.
3. A file's run that is impossible here stays in the plan, and is reported as skipped with the reason. The
   built-in plan leaves such runs out. A table without `workload` has only those that its system promises.
4. A fault plan's file is relative to this file. Entries store its text, so resuming needs neither file.
   Other files are looked for beside this file, and then in the working directory.
5. Simulated seeds draw the cluster and the read mode, unless `nodes` is set. `reads` fixes the mode.
6. An option that contradicts a claim's command, such as `--nodes=9`, leaves that claim untested.
7. No table falls back to the simulator. On a machine without real processes, each must name its world.
"""

from __future__ import annotations

import itertools
import math
import os
import shlex
from collections.abc import Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any, NamedTuple, TypeGuard

from splitbrain.harness import assembly, limits, registry
from splitbrain.harness.campaigns.night.simulated_order import (
    MIXTURE,
    QUICK_NEMESES,
    ROW_SEEDS,
    build_sweep_plan,
    deal_seeds,
    make_row,
)
from splitbrain.harness.faults.plan import NemesisError
from splitbrain.harness.faults.plan_files import is_plan_file, load_plan
from splitbrain.harness.options import (
    NIGHTLY,
    REAL_WORLD,
    SIMULATED_WORLD,
    TABLE,
    Command,
    Options,
    RunOptions,
    WrongOption,
    list_non_default_arguments,
    list_option_names,
    parse_run_options,
    read_options,
    resolve,
    simulability,
    validate,
)
from splitbrain.harness.options.fault_plans import describe_with_plan_line, read_plan_text
from splitbrain.harness.reading.index import claims
from splitbrain.harness.records.spec import PROJECT_FIELDS, PYTEST, Spec
from splitbrain.harness.records.system_files import is_system_file
from splitbrain.harness.registry import UnknownName
from splitbrain.harness.simulation import quick
from splitbrain.harness.simulation.cores import CORES
from splitbrain.harness.simulation.seeds import SweepPlan
from splitbrain.harness.simulation.topologies import DRAWABLE_FIELDS
from splitbrain.harness.store.checklist import MODES, Mode
from splitbrain.harness.store.night import EntryRecord, PlanRecord, PytestRecord
from splitbrain.harness.support.durations import convert_to_seconds
from splitbrain.harness.support.terminal import make_printable
from splitbrain.harness.support.text_files import InvalidToml, UnsupportedEncoding, parse_toml, read_text
from splitbrain.harness.worlds.catalogue import get_world_traits

BUILT_IN = f"""\
budget = "1h"
survey = true    # every known result of the real systems that are installed

[[runs]]    # real processes, where this machine can do it
workload = "all"
nemesis = [{", ".join(f'"{name}"' for name in NIGHTLY)}]

[[runs]]    # the same in virtual time, with another mixture of faults for every seed
world = "sim"
workload = "all"
nemesis = "swarm"
seeds = 100    # proconsul's go on until the budget ends
"""
"""The plan of a night without a plan file. The claims' runs come before it. For proconsul, the rows of
`simulated_order` replace its second table."""

HUNT_BUDGET = "10min"
TEST_TIMEOUT = "10min"

_KEYS = ("system", "world", "workload", "nemesis")
"""The options that are fields of an entry. Together with its other options, they identify it across
nights."""
_TOML_EXAMPLE = 'write budget = "8h", and a [[runs]] table for each group of runs (docs/how-to/nightly.md)'
_MESSAGE_LENGTH_MAX = 1000


class PlanError(Exception):
    """The plan is invalid. The message gives the place and the reason."""

    def __str__(self) -> str:
        """Return the message as one printable line. It is truncated, because it may quote a huge value."""
        text = super().__str__()
        return make_printable(text[:_MESSAGE_LENGTH_MAX]) + "..." * (len(text) > _MESSAGE_LENGTH_MAX)


@dataclass(frozen=True)
class PlannedHunt:
    """The settings of one hunt in a night's plan.

    A [[hunts]] table in the plan file expands to one hunt for each combination of its values.
    """

    number: int
    """The table's place in the file, from 1."""
    options: list[str]
    budget_seconds: float
    trials_max: int | None
    nemesis: str = ""
    """As the user gave it. If it is a file, `options` has its text."""
    checklist: Mode | None = None


@dataclass(frozen=True)
class Plan:
    """A parsed plan, with its tables expanded into entries and hunts."""

    record: PlanRecord
    budget_seconds: float
    entries: list[EntryRecord]
    """The entries in the order of the file."""
    hunts: Sequence[PlannedHunt] = ()
    tests: Sequence[EntryRecord] = ()
    """An entry for each [[tests]] table, which `pytest_collection` replaces by those of its tests."""


class Trial(NamedTuple):
    """A drawn run. It runs from `options`. Its entry has them as words, to be shown, stored and resumed."""

    entry: EntryRecord
    options: RunOptions


def read(path: Path | None, given: Sequence[str], seed: int) -> Plan:
    """Read a night's plan from the TOML file at `path`, or use the built-in plan if `path` is None.

    `given` has the command line's options, which override the plan's in every run. `seed` is the seed of
    every run. Raises PlanError.
    """
    name = "the built-in plan" if path is None else str(path)
    directory = Path() if path is None else path.parent
    try:
        text = BUILT_IN if path is None else read_text(path, limits.PLAN_SIZE)
        content = parse_toml(text, name, f"plans are TOML: {_TOML_EXAMPLE}")
    except OSError as error:
        raise PlanError(f"{name}: {error.strerror}") from error
    except (InvalidToml, UnsupportedEncoding, limits.LimitExceeded, limits.InvalidSetting) as error:
        raise PlanError(str(error)) from error
    try:
        budget = parse_duration(content.pop("budget", "1h"))
        runs, hunt_tables = content.pop("runs", []), content.pop("hunts", [])
        test_tables = content.pop("tests", [])
        survey = content.pop("survey", False)
        if not isinstance(survey, bool):
            raise PlanError(f"survey: must be true or false, not {survey!r}")
        if content:
            raise PlanError(
                f"no key {next(iter(content))!r}; there are budget, survey, [[runs]], [[hunts]] and [[tests]]"
            )
        hunts = _list_hunts(hunt_tables, given, directory)
        tests = _list_test_tables(test_tables, given, directory, seed)
        if (
            not isinstance(runs, list)
            or not (runs or survey or hunts or tests)
            or not all(isinstance(one, dict) for one in runs)
        ):
            raise PlanError("the plan has no runs: add a [[runs]] table")
        _check_combination_limit(runs)
        entries: dict[tuple[str, ...], EntryRecord] = {}
        if path is None:
            entries.update(
                (entry.key, entry) for entry in _build_claim_entries(given, seed, claims.READDRESS)
            )
            for row in list_order_rows(given, seed):
                entries.setdefault(row.key, row)
        for number, table in enumerate(runs, 1):
            try:
                for entry in _build_entries_from_table(table, given, directory, seed):
                    entries.setdefault(entry.key, entry)
            except (PlanError, WrongOption, UnknownName) as error:
                raise PlanError(f"[[runs]] number {number}: {error}") from error
        if survey:
            entries.update((entry.key, entry) for entry in _list_survey_entries(given, seed))
        if not (entries or hunts or tests):
            raise PlanError(f"the plan has no runs: no row of the survey has {' '.join(given)}")
    except (PlanError, limits.LimitExceeded) as error:
        raise PlanError(f"{name}: {error}") from error
    planned = [*entries.values()]
    if path is None:
        planned = _drop_impossible_entries(planned, given)
    return Plan(
        PlanRecord(path=None if path is None else str(path), text=text), budget, planned, hunts, tests
    )


def list_order_rows(overrides: Sequence[str], seed: int) -> list[EntryRecord]:
    """Return the rows of the simulated order, or [] if the command line's options rule it out."""
    words = [f"--world={SIMULATED_WORLD}", f"--nemesis={MIXTURE}", "--workload=all", *overrides]
    try:
        options = parse_run_options(words, "test")
        has_nemesis = any(word.startswith("--nemesis=") for word in overrides)
        if options.system != claims.SYSTEM or has_nemesis or not get_world_traits(options.world).is_simulated:
            return []
        swept = [*_build_entries_from_table({"world": SIMULATED_WORLD}, words, Path(), seed)]
        swept += _build_quick_entries(swept, words, seed)
    except (PlanError, WrongOption, UnknownName):  # the plan's tables report it
        return []
    cores = [_describe_entry(options, name, seed) for name in CORES if options.workload == "all"]
    claimed = _build_claim_entries([*overrides, f"--world={SIMULATED_WORLD}"], seed, claims.LONG_ABSENCE)
    try:
        return [
            make_row(entry, seeds)
            for entries, seeds in ((cores, ROW_SEEDS), (claimed, 1), (swept, ROW_SEEDS))
            for entry in entries
            if entry.state == "planned"
        ]
    except ValueError as error:
        raise PlanError(str(error)) from error


def _build_quick_entries(swept: Sequence[EntryRecord], words: Sequence[str], seed: int) -> list[EntryRecord]:
    """Return the entries of quick seeds for those of the swept workloads that have some."""
    names = [one.workload for one in swept if one.workload in quick.WORKLOADS and one.state == "planned"]
    entries: list[EntryRecord] = []
    if names:
        for nemesis in QUICK_NEMESES:
            own = [*words, f"--nemesis={nemesis}", f"--workload={','.join(names)}"]
            entries += _build_entries_from_table({"world": SIMULATED_WORLD}, own, Path(), seed)
    return entries


def iter_order(rows: Sequence[EntryRecord]) -> Iterator[tuple[SweepPlan, int]]:
    """Yield the plan and the seed of each run of the simulated order."""
    plans = [build_sweep_plan(row, parse_entry_options(row, Path())) for row in rows]
    return ((plans[number], seed) for number, seed in deal_seeds(rows))


def _build_claim_entries(
    overrides: Sequence[str], seed: int, extra: claims.ClaimTest
) -> Iterator[EntryRecord]:
    """Yield the claims' runs and `extra`, but for those that the command line's options change or rule out.

    The page reports those claims as not tested. An option that is wrong in itself fails the plan's tables.
    """
    from splitbrain import workloads

    for test in (*claims.TESTS, extra):
        with suppress(PlanError, WrongOption, UnknownName):
            options = _fill_in_world(parse_run_options([*test.arguments, *overrides], "test"))
            is_wanted = test.workload in workloads.parse_workload_names(options.workload or "all")
            if is_wanted and test.is_run_by(_describe_entry(options, test.workload, seed)):
                options = replace(options, workload=test.workload)
                validate.validate_options(options)
                entry = build_entry(options, test.workload, seed)
                if test in claims.TESTS or entry.state != "skipped":
                    yield entry


def _drop_impossible_entries(entries: list[EntryRecord], overrides: Sequence[str]) -> list[EntryRecord]:
    """Return the built-in plan's entries that can run here.

    An impossible one stays, to report its reason, if it tests a claim, if the user has named its workload, or
    if nothing else is left.
    """
    has_named_workloads = parse_run_options(overrides).workload not in (None, "all")

    def is_kept(entry: EntryRecord) -> bool:
        if entry.known is not None:
            return entry.state != "skipped" and _is_system_installed(entry)
        return entry.state != "skipped" or has_named_workloads or claims.is_claim_test(entry)

    return [*filter(is_kept, entries)] or entries


def _is_system_installed(entry: EntryRecord) -> bool:
    return find_system_problem(parse_entry_options(entry, Path()), entry.workload, entry.nemesis) is None


def find_system_problem(options: RunOptions, workload: str = "register", nemesis: str = "none") -> str | None:
    """Return why the system cannot start on this machine with these options, or None."""
    spec = resolve.build_spec(options, workload, nemesis)
    return registry.create_system(options.system).find_setup_problem(spec.build_system_options(spec.nodes))


def _check_combination_limit(tables: list[dict[str, Any]], kind: str = "runs") -> None:
    """Raise LimitExceeded if a plan file's TOML tables would expand to too many runs or hunts.

    A table expands to all combinations of its values. They are only counted here, not built. `kind` is "runs"
    or "hunts", for the message.
    """
    total = 0
    for number, table in enumerate(tables, 1):
        lists = (item for key, item in table.items() if isinstance(item, list) and key != "setting")
        total += math.prod(map(len, lists))
        limits.PLAN_COMBINATIONS.check(total, f"[[{kind}]] number {number}")


def parse_duration(text: object, key: str = "budget") -> float:
    """Parse a time such as "8h", "1h30min", "45 min" or a plain number into seconds. Raises PlanError."""
    if (seconds := convert_to_seconds(text)) is not None:
        return seconds
    raise PlanError(f'{key}: must be a time like "8h" or "90min", not {text!r}')


def parse_entry_options(entry: EntryRecord, store: Path) -> RunOptions:
    """Decode and validate a stored entry's options, including its seed and `store`. Raises WrongOption."""
    words = [] if entry.test else [f"--{key}={getattr(entry, key)}" for key in _KEYS]
    return parse_run_options([*words, *entry.options, f"--seed={entry.seed}", f"--store={store}"])


# --- From tables to runs -----------------------------------------------------------------------------------


def _build_entries_from_table(
    table: dict[str, Any], override_arguments: Sequence[str], directory: Path, seed: int
) -> Iterator[EntryRecord]:
    """Yield a plan entry for each combination of the values in one [[runs]] table of the plan file.

    `override_arguments` has the command line's options, which override the table's. Raises PlanError,
    WrongOption or UnknownName.
    """
    seeds = _get_count(table, "seeds") or 1
    for options in _expand_table(table, ["seeds"], override_arguments, directory, "test"):
        validate.validate_options(options)
        simulated = get_world_traits(options.world).is_simulated
        if seeds > 1 and not simulated and not _includes_simulated_world(table):
            raise PlanError(f'seeds: only the simulator sweeps seeds; add world = "{SIMULATED_WORLD}"')
        entries = []
        for workload in _list_workloads(options):
            if simulated:
                entry = _build_simulated_entry(options, workload, seed, seeds)
            else:
                entry = build_entry(options, workload, seed)
            if options.workload or entry.state != "skipped" or _is_promised(options, workload, seed):
                entries.append(entry)
        yield from entries or [entry]  # its reason says that the system promises nothing


def _list_workloads(options: RunOptions) -> list[str]:
    from splitbrain import workloads

    description = None if options.workload else resolve.read_system_file(options)
    if description is not None and description.promises:
        return [*description.promises]
    return workloads.parse_workload_names(options.workload or "all")


def _is_promised(options: RunOptions, workload: str, seed: int) -> bool:
    record = resolve.build_test_record(replace(options, seed=seed, moment=""), workload, "none")
    return assembly.build_test(record).promise is not None


def _build_simulated_entry(options: RunOptions, workload: str, seed: int, seeds: int) -> EntryRecord:
    """Build an entry whose seeds draw what they would in `splitbrain sweep`. Raises PlanError."""
    entry = build_entry(options, workload, seed, seeds)
    entry.options += _list_fixed_defaults(options)
    if entry.state == "skipped":  # a drawn cluster may have the promise, or enough nodes for the faults
        with suppress(NemesisError):
            drawn = SweepPlan.from_options(parse_entry_options(entry, Path()), [workload])
            if (
                assembly.explain_missing_promise(assembly.build_test(drawn.build_test_record(workload, seed)))
                is None
            ):
                entry.state, entry.reason = "planned", ""
    return entry


def _list_fixed_defaults(options: RunOptions) -> list[str]:
    """Return the options that were given with their default value. Without them, a seed would draw one."""
    return [
        word
        for option in TABLE
        if option.attribute in options.given.intersection(DRAWABLE_FIELDS)
        if getattr(options, option.attribute) == option.default
        for word in option.format_arguments(option.default)
    ]


def _list_hunts(tables: Any, override_arguments: Sequence[str], directory: Path) -> list[PlannedHunt]:
    """Return the hunts that the [[hunts]] tables describe. Raises PlanError, LimitExceeded."""
    if not isinstance(tables, list) or not all(isinstance(table, dict) for table in tables):
        raise PlanError("hunts: must be [[hunts]] tables")
    _check_combination_limit(tables, "hunts")
    hunts = []
    for number, table in enumerate(tables, 1):
        try:
            budget, trials = parse_duration(table.get("budget", HUNT_BUDGET)), _get_count(table, "trials")
            checklist = table.get("checklist")
            if checklist not in (None, *MODES):
                raise PlanError(f'checklist: must be "first", "only" or "off", not {checklist!r}')
            own_keys = ["budget", "trials", "checklist"]
            for options in _expand_table(table, own_keys, override_arguments, directory, "hunt"):
                words = list_trial_arguments(options)
                hunts.append(PlannedHunt(number, words, budget, trials, options.nemesis, checklist))
        except (PlanError, WrongOption, UnknownName) as error:
            raise PlanError(f"[[hunts]] number {number}: {error}") from error
    return hunts


def _list_test_tables(tables: Any, overrides: Sequence[str], directory: Path, seed: int) -> list[EntryRecord]:
    """Return the value of `Plan.tests`. Raises PlanError."""
    if not isinstance(tables, list) or not all(isinstance(table, dict) for table in tables):
        raise PlanError("tests: must be [[tests]] tables")
    entries = []
    for number, table in enumerate(tables, 1):
        try:
            test = _parse_test_table(table, number, directory)
        except PlanError as error:
            raise PlanError(f"[[tests]] number {number}: {error}") from error
        entries.append(
            EntryRecord(
                system=PYTEST,
                world=PYTEST,
                workload="",
                nemesis="none",
                options=[*overrides],
                seed=seed,
                test=test,
            )
        )
    return entries


def _parse_test_table(table: dict[str, Any], number: int, directory: Path) -> PytestRecord:
    for key in table:
        if key not in ("paths", "args", "timeout"):
            raise PlanError(f"no key {key!r}; there are paths, args and timeout")
    paths = table.get("paths")
    paths = [paths] if isinstance(paths, str) else paths
    if not (_is_list_of_words(paths) and paths and all(paths)):
        raise PlanError('paths: must be a path or a list of paths, as in paths = ["tests/"]')
    arguments = table.get("args", [])
    try:
        arguments = shlex.split(arguments) if isinstance(arguments, str) else arguments
    except ValueError as error:
        raise PlanError(f"args: {str(error).lower()}") from error
    if not _is_list_of_words(arguments):
        raise PlanError('args: must be a command line or a list of its words, as in args = "-k failover"')
    try:
        os.fsencode(" ".join([*paths, *arguments]))
    except UnicodeEncodeError as error:
        raise PlanError(
            f"this locale has only {error.encoding} for paths and args; set LANG=C.UTF-8"
        ) from error
    return PytestRecord(
        table=number,
        paths=[_locate_tests(path, directory) for path in paths],
        arguments=shlex.join(arguments),
        timeout_seconds=parse_duration(table.get("timeout", TEST_TIMEOUT), "timeout"),
    )


def _is_list_of_words(value: Any) -> TypeGuard[list[str]]:
    return isinstance(value, list) and all(isinstance(one, str) and "\0" not in one for one in value)


def _locate_tests(path: str, directory: Path) -> str:
    """Return a path, which may end in a test's name, relative to the working directory. Raises PlanError."""
    file, separator, name = path.partition("::")
    for place in (directory / file, Path(file)):
        if os.path.exists(place):
            return f"{os.path.relpath(place)}{separator}{name}"
    raise PlanError(f"paths: {file}: no such file or directory")


def check_hunt_fallback(options: RunOptions) -> str:
    """Return why a hunt fell back to the simulator, or "". Raises WrongOption if it cannot be simulated."""
    if options.fallback:
        validate.validate_options(replace(options, nemesis="all"))
    return resolve.get_fallback_cause(options)


def list_trial_arguments(options: RunOptions) -> list[str]:
    """Return the options of a hunt that apply to each of its trials. Raises NemesisError."""
    words = list_non_default_arguments(replace(options, nemesis=read_plan_text(options.nemesis)), "hunt")
    return [word for word in words if not word.startswith(("--seed=", "--store=", "--budget="))]


def _get_count(table: dict[str, Any], key: str) -> int | None:
    count = table.get(key)
    if count is None or (type(count) is int and count >= 1):
        return count
    raise PlanError(f"{key}: must be a whole number of at least 1, not {count!r}")


def _expand_table(
    table: dict[str, Any], own_keys: list[str], overrides: Sequence[str], directory: Path, command: Command
) -> Iterator[RunOptions]:
    """Yield the options for each combination of a table's values. Its `own_keys` are not options."""
    known = [*own_keys, *list_option_names("plan")]
    for key in table:
        if key not in known:
            raise PlanError(f"no key {key!r}; there are {', '.join(known)}")
    choices = (_expand_plan_option(key, table[key], directory) for key in table if key not in own_keys)
    for words in itertools.product(*choices):
        options = _fill_in_world(parse_run_options([*itertools.chain(*words), *overrides], command))
        try:
            load_plan(options.nemesis)
        except NemesisError as error:
            raise PlanError(f"nemesis: {error}") from error
        yield options


def _fill_in_world(options: RunOptions) -> RunOptions:
    """Choose the world. Raises WrongOption in place of a fallback, which would hide a broken runner."""
    options, _ = resolve.fill_in_world(options)
    simulability.forbid_fallback(f'a night without world = "{SIMULATED_WORLD}"', options)
    return options


def _includes_simulated_world(table: dict[str, Any]) -> bool:
    """Return whether a table of the plan file lists "sim" under its key `world`. `--world` is not
    considered."""
    worlds = table.get("world", [])
    names = worlds if isinstance(worlds, list) else [worlds]
    return any(get_world_traits(str(name)).is_simulated for name in names)


def _list_survey_entries(override_arguments: Sequence[str], seed: int) -> Iterator[EntryRecord]:
    """Yield a plan entry for each test for which an adapter declares an expected result.

    `override_arguments` has the options from the command line. Only tests that already have all these options
    are yielded. A test's options are never overridden, because its expected result depends on them.
    """
    wanted = set(override_arguments).difference(_list_fixed_defaults(parse_run_options(override_arguments)))
    for system, known in registry.iter_known_results(()):
        words = [f"--system={system}", f"--world={REAL_WORLD}", *shlex.split(known.run)]
        if wanted <= set(words):
            options = parse_run_options(words)
            if missing := registry.create_world(REAL_WORLD).find_setup_problem():
                entry = _describe_entry(options, options.workload or "", seed)
                entry.state, entry.reason = "skipped", missing.partition("\n")[0]
            else:
                entry = build_entry(options, options.workload or "", seed)
            entry.known = known
            yield entry


def _expand_plan_option(key: str, item: Any, directory: Path = Path()) -> list[list[str]]:
    """Convert one `key = item` line of a plan file to command-line arguments, with one list per alternative.

    For example, `nodes = [3, 5]` gives `[["--nodes=3"], ["--nodes=5"]]`. The key "setting" is an exception:
    all its values go into a single list, because they apply together.
    """
    items = item if isinstance(item, list) else [item]
    if not items or any(isinstance(one, dict | list) for one in items):
        raise PlanError(f"{key}: must be a value or a non-empty list, not {item!r}")
    if any(option.name == key and option.kind == "flag" for option in TABLE):
        if not all(isinstance(one, bool) for one in items):
            raise PlanError(f"{key}: must be true or false, not {item!r}")
        return [[f"--{key}"] * one for one in items]
    if key == "nemesis":
        items = [directory / os.path.expanduser(one) if is_plan_file(str(one)) else one for one in items]
    words = [f"--{key}={_locate_files(key, str(one), directory)}" for one in items]
    return [words] if key == "setting" else [[word] for word in words]


def _locate_files(key: str, text: str, directory: Path) -> str:
    """Return an option's value with the paths of those of its files that are in `directory`."""

    def locate(name: str) -> str:
        path = directory / name
        exists = os.path.exists if key in PROJECT_FIELDS else os.path.isfile
        return os.path.normpath(path) if name and directory != Path() and exists(path) else name

    if key == "system" and is_system_file(text):
        return locate(text)
    if key in (*PROJECT_FIELDS, "hosts", "image", "tls"):
        return ",".join(map(locate, text.split(",")))
    if key in ("client", "agent"):
        with suppress(ValueError):  # the option's parser reports it
            program, *arguments = words = shlex.split(text)
            located = [locate(program) if "/" in program else program, *map(locate, arguments)]
            return text if located == words else shlex.join(located)
    return text


def build_entry(options: RunOptions | Options, workload: str, seed: int, seeds: int = 1) -> EntryRecord:
    """Build the plan entry for one run. Raises PlanError.

    The entry is marked as skipped if the system promises nothing for the workload, or the world cannot run
    the nemesis.
    """
    options = replace(read_options(options), seed=seed)
    entry = _describe_entry(options, workload, seed, seeds)
    record = resolve.build_test_record(options, workload, options.nemesis)
    try:
        why_not = assembly.explain_missing_promise(assembly.build_test(record))
    except NemesisError as error:
        _check_nemesis(record)
        why_not = str(error)
    if why_not is not None:
        entry.state, entry.reason = "skipped", why_not
    return entry


def build_trial(options: RunOptions, workload: str, seed: int) -> Trial:
    """Build one trial of a hunt. Its entry may be skipped, as in `build_entry`. Raises PlanError."""
    return Trial(build_entry(options, workload, seed), replace(options, workload=workload, seed=seed))


def _describe_entry(options: RunOptions, workload: str, seed: int, seeds: int = 1) -> EntryRecord:
    return EntryRecord(
        system=options.system,
        world=options.world,
        workload=workload,
        nemesis=read_plan_text(options.nemesis),
        options=[
            word
            for word in list_non_default_arguments(options, "plan")
            if not word.startswith(_FIELD_PREFIXES)
        ],
        seed=seed,
        seeds=seeds,
        fallback=resolve.get_fallback_cause(options),
    )


_FIELD_PREFIXES = tuple(f"--{name}=" for name in _KEYS)
"""The prefixes of the options that an entry stores as fields."""


def _check_nemesis(spec: Spec) -> None:
    """Raise PlanError if `--nemesis` would be invalid even in a world that supports every fault."""
    from splitbrain import nemesis
    from splitbrain.harness.systems import ABILITIES, Maintainable
    from splitbrain.harness.worlds import CAPABILITIES
    from splitbrain.nemesis.maintenance import OPERATION

    system = registry.create_system(spec.system)
    operations = [OPERATION + name for name in system.operations] if isinstance(system, Maintainable) else []
    everything = frozenset([*CAPABILITIES, *ABILITIES, *operations, *["upgrade"] * bool(spec.upgrade_to)])
    timing = nemesis.FaultTiming(
        spec.time_limit, 1.0, 1.0, nodes=tuple(spec.nodes), roles=assembly.find_roles(spec)
    )
    try:
        nemesis.build_package(
            spec.plan, capabilities=everything, nodes=max(5, len(spec.nodes)), timing=timing, seed=0
        )
    except NemesisError as error:
        raise PlanError(f"nemesis: {describe_with_plan_line(error, spec.plan_file or '')}") from error


def list_plan_override_arguments(options: RunOptions | Options) -> list[str]:
    """Return the options of the command line that apply to every run of a night."""
    return [*list_non_default_arguments(options, "plan"), *_list_fixed_defaults(read_options(options))]
