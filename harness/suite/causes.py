"""Prints each cause of a red session once, with its best evidence.

Two runs have one cause only if they have the same failure key. Nothing is said about different keys, because
no evidence connects them.
"""

from __future__ import annotations

import re
import shlex
from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Any

from splitbrain.harness import store
from splitbrain.harness.options.stored import suggest_trust_flag
from splitbrain.harness.reading.report.place import format_place
from splitbrain.harness.reading.report.story import read_story
from splitbrain.harness.records.failure_kinds import format_title
from splitbrain.harness.records.spec import CORE_WORKLOADS
from splitbrain.harness.store import Results, TestRecord
from splitbrain.harness.store.commands import format_short_command, shorten_path
from splitbrain.harness.store.run_directory import explain_absent_history
from splitbrain.harness.store.signatures import find_own_title, list_keys
from splitbrain.harness.support.terminal import make_printable, pluralize

Cause = Mapping[str, Any]
"""The result of `describe_cause`, to which the summary adds the name of its "test".

It is plain data, because pytest-xdist sends it with a test's report.
"""

_STORY_LINES = 3
_SETTINGS = re.compile(r" Settings: .*")


def describe_cause(directory: Path, results: Results) -> Cause | None:
    """Return the evidence of a failed run, or None if it has only a doubt."""
    keys = [one.key for one in results.standings if one.status != "open"] or list_keys(results)
    if results.outcome not in store.FAILED or not keys:
        return None
    with suppress(store.StoreError, FileNotFoundError):
        record = store.read_test_record(directory)
        story = read_story(directory, keys[0] if results.standings else "")
        lines = story.format_lines(_STORY_LINES) if story else [f"Seen: {results.summary}"]
        lines = [_SETTINGS.sub("", line) for line in lines]  # the command has them
        if record.workload in CORE_WORKLOADS:
            lines = _remove_replay_command(lines, record)
        lines += story.logged_error_lines if story else []
        place = format_place(story.place, is_brief=True) if story else []
        if story and story.errors and not place:
            place = _quote_traceback(story.errors[0].excerpt)
        command = format_short_command(
            record.command, directory, suggest_trust_flag(directory, record.command)
        )
        is_simulated = record.world_traits.is_simulated
        stops = is_simulated and bool(place)
        return {
            "key": keys[0],
            "title": make_printable(find_own_title(results, keys[0]) or format_title(keys[0])),
            "seed": record.seed if is_simulated else None,
            # A node's own failure precedes what its clients then see.
            "rank": [not is_simulated, not place, not results.operations],
            "lines": [*map(make_printable, [*lines, *place])],
            "again": make_printable(f"{command} --pdb" if stops else command),
            "report": make_printable(shorten_path(directory / "report.html")),
        }
    return None


def _remove_replay_command(lines: Sequence[str], record: TestRecord) -> list[str]:
    """Remove a core's command from the lines of its story, because `Again:` has it."""
    advice = f"; replay it with {shlex.join(record.command)}"
    return [line.removesuffix(advice) for line in lines if line != explain_absent_history(record)]


def _quote_traceback(excerpt: str) -> list[str]:
    """Return the innermost frames of a Python traceback in a node's log."""
    frames = re.findall(r'File "(?:.*/splitbrain/)?(.*)", line (\d+), in (.*)\n +(.*)', excerpt)
    lines = [
        f"{file}:{number} in {function}: {source}" for file, number, function, source in reversed(frames)
    ]
    return [f"Where: {line}" for line in lines[:1]] + [f"  from {line}" for line in lines[1:3]]


def iter_cause_lines(causes: Sequence[Cause]) -> Iterator[str]:
    """Yield the best evidence in full, and each other cause in brief."""
    groups: dict[str, list[Cause]] = {}
    for cause in sorted(causes, key=lambda one: one["rank"]):
        groups.setdefault(cause["key"], []).append(cause)
    for number, (best, *others) in enumerate(groups.values()):
        yield f"FAILED  {best['title']}  ({_describe_runs(best, others, is_brief=number > 0)})"
        if number == 0:
            yield from (f"  {line}" for line in best["lines"])
            yield f"  Again: {best['again']}"
            yield f"  Report: {best['report']}"
        else:
            yield from (f"  {line}" for line in best["lines"] if line.startswith(("Seen:", "Where:")))


def _describe_runs(best: Cause, others: Sequence[Cause], *, is_brief: bool) -> str:
    if is_brief:  # the list of runs above has their reports
        return f"in {', '.join(one['test'] for one in (best, *others))}"
    real = sum(one["seed"] is None for one in others)
    if best["seed"] is None:
        return f"in {pluralize(1 + real, 'real run')}"
    also = [pluralize(real, "real run")] if real else []
    if simulated := len(others) - real:
        also.append(pluralize(simulated, "other simulated run"))
    text = f"simulated, seed {best['seed']}"
    return f"{text}; also in {' and '.join(also)}" if also else text
