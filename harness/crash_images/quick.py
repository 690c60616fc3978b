"""The quick check: starts one node alone on an image, until it exits or falls idle.

It gives no verdict, because a node may exit only for lack of its peers. It returns *signs*, and the search
has the thorough check try the images with an unusual one.
"""

from __future__ import annotations

import asyncio
import re
import shutil
import time
from collections import deque
from collections.abc import Callable, Iterator, Sequence
from contextlib import suppress
from functools import lru_cache
from itertools import groupby, islice
from pathlib import Path
from typing import BinaryIO

from splitbrain.harness import assembly
from splitbrain.harness.crash_images.adapter_state import restore_adapter
from splitbrain.harness.crash_images.image import save_node
from splitbrain.harness.crash_images.points import Point
from splitbrain.harness.crash_images.recording import Recording
from splitbrain.harness.log_errors.causes import find_bugs, find_cause
from splitbrain.harness.log_errors.lines import convert_to_plain_text, read_raw_lines
from splitbrain.harness.log_errors.severity import parse_level
from splitbrain.harness.log_errors.traces import remove_variable_words
from splitbrain.harness.records.log_patterns import LogPatterns
from splitbrain.harness.run.loop import configure_world
from splitbrain.harness.run.secret_sources import SecretCollector
from splitbrain.harness.support.secrecy import Secrets, process
from splitbrain.harness.systems.clients import Indeterminate, Refused
from splitbrain.harness.test import Test
from splitbrain.harness.worlds import SetupError
from splitbrain.harness.worlds.capabilities import FIXED_HOMES
from splitbrain.harness.worlds.netns.cluster import Netns, NetnsCluster

SIGNS = EXIT, BUG, HANG, WARNING = "exit", "bug", "hang", "warning"
"""The kinds of sign, the most telling first. A sign is its kind, a colon and a name."""

_SAMPLE_SECONDS = 0.03
_IDLE_SAMPLES = 3
_IDLE_NS = 7_000_000
"""The processor time that an idle node may use during those samples, for its timers and reconnections."""
_HANG_SECONDS = 15.0
_LINES_MAX = 2000
_ONES = str.maketrans("023456789", "1" * 9)
"""Makes a line equal to that of an earlier start, whose name is cached."""
_FIRST_PASS_POINTS = 8


def check_alone(
    recording: Recording, points: Sequence[Point], scratch: Path, report: Callable[[Point, set[str]], bool]
) -> None:
    """Report the signs of each point's image, until `report` returns False. Raises SetupError and OSError."""
    test, world = assembly.build_test(recording.record), assembly.create_configured_world(recording.record)
    assert isinstance(world, Netns)
    configure_world(world, test)
    world.needed = frozenset({FIXED_HOMES})

    async def check_all() -> None:
        cluster = await world.open(test.nodes, scratch / "nodes", test.seed)
        try:
            restore_adapter(test, cluster, recording.adapter_state)
            collector = SecretCollector(test, scratch)
            for node, own in _group_in_passes(points):
                home = cluster.get_log_path(node).parent
                with recording.open_disk(node, scratch) as disk:
                    for point in own:
                        _empty_directory(home)
                        save_node(recording, disk, node, point, home)
                        if not report(point, await _start_alone(test, cluster, node, collector)):
                            return
        finally:
            await cluster.close()

    world.run(check_all())


def read_logged_signs(test: Test, run: Path) -> frozenset[str]:
    """Return the signs in the logs of a whole cluster's run."""
    signs, patterns = set[str](), test.system.log_patterns or LogPatterns()
    for path in run.glob("nodes/*/log"):
        with path.open("rb") as log, process.keep_out_of_names(process.get_run_secrets(run) or Secrets()):
            signs.update(_iter_logged_signs(test, path.parent.name, log, patterns))
    return frozenset(signs)


def _group_in_passes(points: Sequence[Point]) -> Iterator[tuple[str, Iterator[Point]]]:
    """Yield groups that each need one pass through one node's journal.

    The first points matter most, and a pass is costly, so the groups begin small and double.
    """
    begin = 0
    while batch := points[begin : 2 * begin + _FIRST_PASS_POINTS]:
        yield from groupby(sorted(batch, key=lambda one: one[:2]), lambda one: one.node)
        begin += len(batch)


def _empty_directory(directory: Path) -> None:
    for path in directory.iterdir():
        if path.is_dir() and not path.is_symlink():
            shutil.rmtree(path)
        else:
            path.unlink()


async def _start_alone(test: Test, cluster: NetnsCluster, node: str, collector: SecretCollector) -> set[str]:
    cluster.exits.clear()
    cluster.get_log_path(node).touch()
    starting = asyncio.create_task(test.system.start(cluster, test.options, node))
    try:
        signs = await _await_exit_or_idleness(cluster, node, starting)
    finally:
        starting.cancel()  # it may be waiting for the node's peers
        await asyncio.wait([starting])
        with suppress(asyncio.CancelledError, SetupError, Refused, Indeterminate, OSError):
            starting.result()
        await cluster.kill(node)
    patterns = test.system.log_patterns or LogPatterns()
    collector.update(cluster)
    with cluster.get_log_path(node).open("rb") as log, process.keep_out_of_names(collector.secrets):
        for exit_ in (one for one in cluster.exits if not one.expected):
            cause = find_cause(log, 0, exit_.status, node, test.nodes, patterns.is_sidecar)
            return {f"{EXIT}:{cause.error.name}"}
        return signs.union(_iter_logged_signs(test, node, log, patterns))


async def _await_exit_or_idleness(cluster: NetnsCluster, node: str, starting: asyncio.Task[None]) -> set[str]:
    deadline, samples = time.monotonic() + _HANG_SECONDS, deque[tuple[int, bool]](maxlen=_IDLE_SAMPLES + 1)
    while time.monotonic() < deadline:
        await asyncio.sleep(_SAMPLE_SECONDS)
        if not cluster.is_process_running(node):
            if cluster.exits or starting.done():
                return set() if cluster.exits else {f"{HANG}:not started"}
            continue
        samples.append(await cluster.measure_activity(node, (samples[-1][0] if samples else 0) + _IDLE_NS))
        # On a saturated machine, a busy node gets little time, but stays runnable.
        is_waiting = not samples[-1][1] and sum(not is_runnable for _, is_runnable in samples) > 1
        if is_waiting and len(samples) > _IDLE_SAMPLES and abs(samples[-1][0] - samples[0][0]) < _IDLE_NS:
            # A deadlock is idle too, but mostly comes before the node has opened all its ports.
            return {f"{HANG}:idle with {await cluster.count_listening_ports(node)} ports"}
    return {f"{HANG}:busy"}


def _iter_logged_signs(test: Test, node: str, log: BinaryIO, patterns: LogPatterns) -> Iterator[str]:
    for trace in find_bugs(log, 0):
        yield f"{BUG}:{trace.to_record(node, test.nodes).name}"
    for _, raw in islice(read_raw_lines(log), _LINES_MAX):
        if pattern := patterns.find_failing_pattern(raw):
            yield f"{BUG}:{pattern}"
        elif _name_warning(raw.translate(_ONES), (*test.nodes,)) and not patterns.is_ignored(raw):
            # Few lines are warnings, so only those are searched for secrets.
            name = _name_warning(process.hide_for_name(raw).translate(_ONES), (*test.nodes,))
            yield from [f"{WARNING}:{name}"] if name else ()


@lru_cache(maxsize=1024)
def _name_warning(line: str, nodes: tuple[str, ...]) -> str:
    if parse_level(line)[0] not in ("warn", "error", "critical"):
        return ""
    text = convert_to_plain_text(line)
    return " ".join(re.findall("[A-Za-z]+", remove_variable_words(text[parse_level(text)[1] :], nodes)))
