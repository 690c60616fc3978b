"""`splitbrain night`: a plan done in one go, or what is left of an interrupted one.

Exit codes are those of `splitbrain check`, of the weightiest outcome; 130 after Ctrl-C.
docs/how-to/nightly.md lists them.
"""

from __future__ import annotations

import argparse
import os
import shlex
import signal
import sys
import zlib
from collections.abc import Callable, Iterable
from functools import partial
from pathlib import Path
from types import FrameType
from typing import TYPE_CHECKING, Any

from splitbrain.harness.cli._output import USAGE_ERROR
from splitbrain.harness.cli._trust import add_trust
from splitbrain.harness.options import Options, WrongOption, add_options, value
from splitbrain.harness.options.numbers import count
from splitbrain.harness.terminal import printable

if TYPE_CHECKING:
    from splitbrain.harness.night.process import Machines
    from splitbrain.harness.night.scheduler import Conductor
    from splitbrain.harness.store import Outcome
    from splitbrain.harness.store.night import EntryRecord, Keeper, NightRecord

INTERRUPTED = 130
"""As a shell says of what SIGINT has ended."""


def add(commands: Any) -> None:
    """Add the command to the parser's."""
    night = commands.add_parser(
        "night",
        help="run a plan in parallel within a time budget, and follow up on failures",
        epilog="Any run option applies to all runs and overrides the plan.",
    )
    night.add_argument(
        "plan",
        nargs="?",
        type=Path,
        metavar="PLAN",
        help="a TOML file (default: every workload under every nemesis)",
    )
    add_machines(night)
    night.add_argument("--resume", action="store_true", help="resume the last night, if it was interrupted")
    night.add_argument(
        "--list", action="store_true", help="list the planned runs in order, without running them"
    )
    add_options(night.add_argument, "night")
    add_trust(night, _night, "with --resume: use any code, commands and hosts that the night's record names")


def add_machines(parser: argparse.ArgumentParser, default_jobs: str = "one per core") -> None:
    """Add the options that choose where entries run."""
    parser.add_argument(
        "--on", metavar="ADDRESS", help="run on the workers of a Dask cluster: tcp://scheduler:8786"
    )
    parser.add_argument("--jobs", type=count, metavar="N", help=f"runs at a time (default: {default_jobs})")


def machines_of(options: argparse.Namespace) -> Machines:
    """Return the machines that `--on` and `--jobs` choose. Raises PlanError, NoCluster."""
    from splitbrain.harness.night.dask import Cluster
    from splitbrain.harness.night.plan import PlanError
    from splitbrain.harness.night.process import ThisMachine

    if options.on is not None and options.jobs is not None:
        raise PlanError("--jobs: a cluster does as many runs at a time as its workers have threads")
    return ThisMachine(options.jobs) if options.on is None else Cluster(options.on)


def _night(options: argparse.Namespace) -> int:
    from splitbrain.harness.hunt import nightly
    from splitbrain.harness.night.plan import PlanError
    from splitbrain.harness.night.scheduler import Conductor
    from splitbrain.harness.registry import UnknownName
    from splitbrain.harness.store import StoreError
    from splitbrain.harness.store import night as record
    from splitbrain.harness.trust import Untrusted
    from splitbrain.harness.workers.dask import NoCluster

    root = Path(value(options, "store"))
    try:
        if options.list:
            night, hunts = _plan_with_hunts(options, options.plan)
            for hunt in hunts:
                _say(f"hunt {nightly.describe(hunt)} --budget={hunt.budget_seconds:g}s")
            for entry in night.entries:
                _say(" ".join(filter(None, [_name(entry), _why(entry)])))
            return 0
        machines = machines_of(options)
        if options.resume:
            keeper = _resumed(root, options)
        else:
            keeper = record.create(root, *_plan_with_hunts(options, options.plan))
        try:
            if options.resume and not options.trust:
                _check_night_trust(keeper)
            conductor = Conductor(keeper, root, machines)
        except BaseException:
            keeper.close()
            raise
    except (PlanError, StoreError, NoCluster, WrongOption, UnknownName, Untrusted) as error:
        return _complain(f"splitbrain night: {error}", USAGE_ERROR)
    signal.signal(signal.SIGTERM, terminated)
    try:
        run_hunts = partial(nightly.run_all, keeper, root, machines, _say, is_local=options.on is None)
        return _do(conductor, keeper, root, run_hunts)
    finally:
        keeper.close()


def terminated(number: int, frame: FrameType | None) -> None:
    """A CI system ends the job: what there is by then is to be kept. (Some send the signal to a process and
    once more to its group; it must not pass for a second Ctrl-C.)"""
    signal.signal(signal.SIGTERM, signal.SIG_IGN)
    raise KeyboardInterrupt


def planned(options: Options, path: Path | None) -> NightRecord:
    """Return the record of a night that has not begun, and has no hunts. Raises PlanError."""
    from splitbrain.harness.night.plan import PlanError

    night, hunts = _plan_with_hunts(options, path)
    if hunts:
        raise PlanError(f"{path}: pytest does not run [[hunts]]; use `splitbrain night {path}`")
    return night


def _plan_with_hunts(options: Options, path: Path | None) -> tuple[NightRecord, list[NightRecord]]:
    """Return the records of a night that has not begun, and of its hunts. Raises PlanError."""
    from splitbrain.harness import store
    from splitbrain.harness.hunt import nightly
    from splitbrain.harness.night import order, plan
    from splitbrain.harness.store import night as record

    seed = value(options, "seed")
    if seed is None:
        seed = zlib.crc32(os.urandom(4))
    made = plan.read(path, plan.given(options), seed)
    budget = value(options, "budget")
    earlier = record.earlier(Path(value(options, "store")))
    night = record.NightRecord(
        started=store.now(),
        plan=made.record,
        budget_seconds=made.budget_seconds if budget is None else plan.duration(budget),
        versions=store.versions(),
        entries=order.arrange(made.entries, earlier),
    )
    return night, nightly.create_records(made, seed)


def _resumed(root: Path, options: argparse.Namespace) -> Keeper:
    """The last night of the store, to be gone on with. Raises PlanError, StoreError."""
    from splitbrain.harness.night import plan
    from splitbrain.harness.store import night as record

    given = plan.given(options)
    if options.plan is not None or given:
        raise plan.PlanError(
            f"--resume: the night has a plan already, so leave out {options.plan or given[0]}"
        )
    folder = next((one for one in record.nights(root) if not record.is_hunt(one)), None)
    if folder is None:
        raise plan.PlanError(f"--resume: there is no night in {root}")
    keeper = record.Keeper(folder)
    night = keeper.record
    if night.finished is not None:
        keeper.close()
        raise plan.PlanError(f"--resume: the last night in {root} was finished at {night.finished}")
    budget = value(options, "budget")
    if budget is not None:
        night.budget_seconds = night.spent_seconds + plan.duration(budget)
    return keeper


def check_trust(keeper: Keeper, entries: Iterable[EntryRecord]) -> None:
    """Check that the stored entries may run without `--trust`. Raises Untrusted, WrongOption, UnknownName."""
    import msgspec

    from splitbrain.harness import trust
    from splitbrain.harness.night import plan
    from splitbrain.harness.options import TABLE
    from splitbrain.harness.store.spec import BaseSpec

    file = keeper.folder / "night.json"
    for entry in entries:
        options = plan.options_of(entry, keeper.folder)
        for setting in value(options, "setting"):
            if "=" not in setting:
                raise WrongOption(f"{file}: --setting={setting}: must be NAME=VALUE")
        given = [(row, parsed) for row in TABLE if (parsed := value(options, row.name)) is not None]
        for row, parsed in given:
            if row.world is not None:
                raise trust.Untrusted(
                    file, f"--{row.name}", str(parsed), "chooses machines or their software"
                )
        fields = {row.field: row.to_field(parsed) for row, parsed in given if row.field is not None}
        # The entry's options can repeat, and so override, its other fields.
        for workload in {entry.workload, fields["workload"]}:
            trust.check_run(file, msgspec.convert(fields, BaseSpec), workload, fields["world"])
        trust.check_nemesis(file, f"{entry.nemesis},{fields['nemesis']}")


def how_to_resume(command: str, root: Path, check: Callable[[], None]) -> str:
    """Return the advice that names the resuming command. `check` raises Untrusted if it needs `--trust`."""
    from splitbrain.harness import trust

    store = [] if root == Path("store") else [f"--store={root}"]
    flag = trust.flag_for(check)
    return f"continue it with {shlex.join(['splitbrain', command, '--resume', *store, *flag])}"


def _check_night_trust(keeper: Keeper) -> None:
    from splitbrain.harness.hunt import nightly

    check_trust(keeper, [*keeper.record.entries, *nightly.list_stand_ins(keeper)])


def _how_to_resume(keeper: Keeper, root: Path) -> str:
    return how_to_resume("night", root, lambda: _check_night_trust(keeper))


def _do(conductor: Conductor, keeper: Keeper, root: Path, run_hunts: Callable[[], list[Outcome]]) -> int:
    from splitbrain.harness.run.checking import weightiest
    from splitbrain.harness.store import EXIT_CODES, StoreError

    entries = conductor.record.entries
    _say(f"{len(entries)} runs planned, {conductor.left() / 60:.0f} min: {keeper.folder}")
    try:
        of_hunts = run_hunts()
        for entry in conductor.finished():
            _say(line(entry))
    except KeyboardInterrupt:
        return _complain(f"stopped by Ctrl-C: {_how_to_resume(keeper, root)}", INTERRUPTED)
    except StoreError as error:
        return _complain(
            f"splitbrain night: {error}; {_how_to_resume(keeper, root)}", EXIT_CODES["setup failed"]
        )
    if not of_hunts and all(outcome == "setup failed" for entry in entries for outcome in entry.outcomes):
        _say("Nothing was tested: every run was skipped, interrupted or could not be set up.")
    outcomes = [*of_hunts, *(outcome for entry in entries for outcome in entry.failures)]
    has_verdict = of_hunts or any(entry.outcomes for entry in entries)
    if not has_verdict or any(entry.state == "interrupted" for entry in entries):
        outcomes.append("unknown")
    return EXIT_CODES[weightiest(["valid", *outcomes])]


def line(entry: EntryRecord) -> str:
    """What has become of an entry."""
    from splitbrain.harness.store import KEPT

    if entry.state != "done" or entry.outcome is None:
        return f"{entry.state}: {_name(entry)}: {entry.reason}"
    if entry.outcome in KEPT:
        return f"{entry.outcome}: {_name(entry)}"
    if entry.known is not None and not entry.failures:
        return f"{entry.outcome}, as is known: {_name(entry)}: {entry.known.sentence}"
    failed, done = sum(outcome not in KEPT for outcome in entry.outcomes), len(entry.outcomes)
    often = f" in {failed} of {done} runs" if done > 1 else ""
    return f"{entry.outcome}{often}: {_name(entry)}: {entry.summary}"


def _name(entry: EntryRecord) -> str:
    parts = [entry.system, entry.world, entry.workload, entry.nemesis, *entry.shown, f"--seed={entry.seed}"]
    return " ".join(parts)


def _why(entry: EntryRecord) -> str:
    if entry.state == "skipped":
        return f"(skipped: {entry.reason})"
    return f"({entry.because})" if entry.because else ""


def _say(text: str) -> None:
    sys.stdout.write(printable(text) + "\n")
    sys.stdout.flush()


def _complain(text: str, code: int) -> int:
    sys.stderr.write(printable(text) + "\n")
    return code
