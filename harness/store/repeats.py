"""The record of how often a run's failure repeated, and with which of its faults.

A hunt, `shrink` and `replay` write it into the directory of the original run, and into that of the rerun
that failed with the fewest faults. Only runs that passed or failed are counted, and the original is not.
"""

from __future__ import annotations

from pathlib import Path
from typing import Annotated, Literal

import msgspec
from msgspec.structs import replace

from splitbrain.harness.records import formats
from splitbrain.harness.records.failure_kinds import is_key
from splitbrain.harness.store import run_directory
from splitbrain.harness.store.errors import StoreError
from splitbrain.harness.store.upgrade.failure_names import list_matching_keys, translate_name

FILE = "repeats.json"
SEED = "seed"
"""The `FaultSet.key` of reruns that draw their faults from the seed of the original run."""

ControlResult = Literal["same failure", "other failure", "passed", "no verdict", "not run"]
"""What a failed trial does without faults."""

_Count = Annotated[int, msgspec.Meta(ge=0)]
_RunLink = Annotated[str, msgspec.Meta(pattern=r"\A(\.\./\.\.(/[^/.\x00][^/\x00]*){2})?\Z")]
"""The path from one run's directory to another's in the same store, or "" for the run itself."""


class FaultSet(msgspec.Struct, frozen=True, kw_only=True):
    """Some of the original run's faults, and the results of the reruns that had only those."""

    size: _Count
    kinds: tuple[str, ...] = ()
    """The distinct kinds of fault, such as "kill", in the order of their first use."""
    runs: _Count = 0
    failures: _Count = 0
    """How many of the `runs` had the symptom."""
    is_looped: bool = False
    """Whether a run injects the faults again and again, so that its history may have more than `size`."""
    key: str = ""
    """Tells the set from others with the same size and kinds."""


class Repeats(msgspec.Struct, frozen=True, kw_only=True):
    """The contents of repeats.json."""

    format: int = formats.REPEATS
    symptom: str
    """The failure's key."""
    fault_count: _Count
    """How many faults the original run had."""
    sets: tuple[FaultSet, ...] = ()
    """The sets that were tried, in that order."""
    smallest: _Count | None = None
    """The position in `sets` of the smallest one that failed, or None if the failure never repeated."""
    run: _RunLink = ""
    """A run that failed with the smallest set. It is empty if that is this run, or if there is none."""
    original: _RunLink = ""
    """The run in which the failure was found. It is empty if that is this run."""
    without_faults: ControlResult = "not run"
    is_out_of_time: bool = False
    """Whether the budget or Ctrl-C ended the search while it had more to try."""
    is_simulated: bool = False
    """Whether the runs were simulated, so that each one repeats exactly."""
    is_image: bool = False
    """Whether the reruns started the system on the files of one crash image."""

    def __post_init__(self) -> None:
        if self.smallest is not None and self.smallest >= len(self.sets):
            raise ValueError("`smallest` is not a position in `sets`")

    @property
    def smallest_set(self) -> FaultSet | None:
        return None if self.smallest is None else self.sets[self.smallest]

    def add_run(self, faults: FaultSet, *, has_failed: bool) -> Repeats:
        """Return a copy that counts one more rerun. Of equally small sets, that with most failures wins."""
        by_key = {one.key: one for one in self.sets}
        known = by_key.get(faults.key, faults)
        by_key[faults.key] = replace(known, runs=known.runs + 1, failures=known.failures + has_failed)
        sets = tuple(by_key.values())
        failed = (one for one in sets if one.failures)
        best = min(failed, key=lambda one: (one.size, -one.failures), default=None)
        return replace(self, sets=sets, smallest=sets.index(best) if best else None)

    def describe(self) -> list[str]:
        """Return up to three short texts on the reruns, for a reader who does not know splitbrain."""
        sentences = self.describe_smallest(), self.describe_others(), _CONTROLS[self.without_faults]
        return [one for one in sentences if one]

    def describe_smallest(self) -> str:
        """Say with which faults the failure repeated, and how often."""
        best, runs = self.smallest_set, sum(one.runs for one in self.sets)
        if best is None and runs:
            partial = sum(one.runs for one in self.sets if one.size < self.fault_count and not self.is_image)
            missed = f"The failure did not repeat in {_count(runs, 'rerun')}"
            if not partial:
                return f"{missed}, so it may be rare."
            if partial == runs:
                return f"{missed} with only some of the faults."
            return f"{missed}. {partial} of them had only some of the faults."
        if best is None:
            return "" if self.without_faults == "same failure" else "No rerun has come to a verdict."
        counts = f"The failure repeated in {best.failures} of {_count(best.runs, 'rerun')}"
        if self.is_image:
            return f"{counts} from the same files."
        if not best.size:
            return f"{counts} without faults."
        if best.key == SEED:
            return f"{counts} with faults drawn as in the original run, which does not show which are needed."
        if best.size > self.fault_count:
            return f"{counts} with {_count(best.size, 'fault')} ({', '.join(best.kinds)})."
        kinds = f" ({', '.join(best.kinds)})" if best.kinds else ""
        loop = ", injected again and again" if best.is_looped else ""
        faults = f"{_count(best.size, 'fault')}{kinds}{loop}"
        if best.size < self.fault_count:
            return f"{counts} with only {faults}. The original run had {self.fault_count} faults."
        return f"{counts} with the original run's {faults}."

    def describe_others(self) -> str:
        """Say what the reruns with other faults have shown, and what is still unknown."""
        if self.is_image:
            return ""
        best = self.smallest_set
        if best is None:
            unknown = "It is unknown which faults it needs" + ": the time ran out" * self.is_out_of_time
            return f"{unknown}." if self.fault_count and self.without_faults != "same failure" else ""
        others, parts = [one for one in self.sets if one is not best], []
        if runs := sum(one.runs for one in others):
            failures = sum(one.failures for one in others)
            parts.append(f"With other sets of faults, it repeated in {failures} of {_count(runs, 'rerun')}.")
            if failures < runs and best.size > 0 and not self.is_simulated:
                parts.append("A rerun can pass by chance.")
        if self.is_out_of_time and best.size > 1:
            parts.append("The time ran out, so fewer faults may be enough.")
        return " ".join(parts)


_CONTROLS: dict[ControlResult, str] = {
    "same failure": "It also fails without faults.",
    "other failure": "A run without faults failed in another way.",
    "passed": "One run without faults passed.",
    "no verdict": "A run without faults had no verdict.",
    "not run": "",
}


def _count(number: int, noun: str) -> str:
    return f"{number} {noun}{'s' * (number != 1)}"


def write(directory: Path, record: Repeats) -> None:
    """Write the record into a run's directory. Raises StoreError."""
    run_directory.write(directory / FILE, record)


def read(directory: Path) -> Repeats | None:
    """Return the run's record, or None if it has none. Raises StoreError if it is damaged or too new."""
    try:
        record = run_directory.read(directory / FILE, Repeats)
    except FileNotFoundError:
        return None
    if is_key(record.symptom):
        return record
    try:
        key = list_matching_keys(run_directory.read_results(directory), record.symptom)[0]
    except (FileNotFoundError, StoreError):
        key = translate_name(record.symptom)
    return replace(record, symptom=key)
