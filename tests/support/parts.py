"""Divides the tests into parts of equal length for `--part=K/N`, and chooses those of `--gate`.

A file stays in one part, because its tests share fixtures. The parts depend only on tests/durations.tsv, so
all machines agree on them, whatever each one collects.
"""

import re
import zlib
from functools import cache
from pathlib import Path

import pytest

from tests.support import durations

GATE_LIST = Path(__file__).parents[1] / "gate.txt"


def parse_part(text):
    match = re.fullmatch(r"(\d+)/(\d+)", text)
    if match is None or not 1 <= int(match[1]) <= int(match[2]):
        raise pytest.UsageError(f"{text}: write K/N with K from 1 to N, such as 3/40")
    return int(match[1]), int(match[2])


@cache
def _assign_slow_files(count, is_gate):
    """Give each file with slow tests to the part that is the shortest so far, the longest file first."""
    slow = durations.read_slow_tests()
    if is_gate:  # these run beside every part, so they lengthen none
        slow = {test_id: slow[test_id] for test_id in slow if not is_in_gate_list(test_id)}
    seconds = durations.sum_by_file(slow)
    lengths = dict.fromkeys(range(1, count + 1), 0.0)
    assigned = {}
    for file in sorted(seconds, key=lambda name: (-seconds[name], name)):
        assigned[file] = min(lengths, key=lengths.get)
        lengths[assigned[file]] += seconds[file]
    return assigned


def find_part(file, count, *, is_gate=False):
    """Return the number of the part, from 1 to `count`, that has the file."""
    return _assign_slow_files(count, is_gate).get(file) or zlib.crc32(file.encode()) % count + 1


@cache
def read_gate_list():
    """Return the beginnings of the IDs of the tests that every gate runs."""
    lines = GATE_LIST.read_text().splitlines()
    return tuple(line for line in lines if line and not line.startswith("#"))


def is_in_gate_list(test_id):
    return test_id.startswith(read_gate_list())


def is_selected(test_id, part, *, is_gate):
    """Return whether a test is in `part`, which is (K, N) or None, or is one that every gate runs."""
    file = durations.get_file(test_id)
    is_in_part = part is not None and find_part(file, part[1], is_gate=is_gate) == part[0]
    if not is_gate:
        return is_in_part or part is None
    return is_in_part or test_id not in durations.read_slow_tests() or is_in_gate_list(test_id)


def list_unmatched_gate_lines(test_ids):
    """Return the lines of the gate's list that name none of these tests, although they name their file."""
    files = set(map(durations.get_file, test_ids))
    lines = (line for line in read_gate_list() if durations.get_file(line) in files)
    return [line for line in lines if not any(test_id.startswith(line) for test_id in test_ids)]
