"""violation.json opens as each release wrote it."""

from pathlib import Path

import msgspec

from splitbrain.harness.reading.report.place import format_place
from splitbrain.harness.store.violation import VIOLATION_FILE, ViolationPlace, write_violation

SAMPLE = Path(__file__).with_name("violation-format-1.json")


def test_format_1_opens_whole(tmp_path):
    place = msgspec.json.decode(SAMPLE.read_bytes(), type=ViolationPlace)
    write_violation(tmp_path, place)
    assert (tmp_path / VIOLATION_FILE).read_bytes() == SAMPLE.read_bytes()
    lines = format_place(place)
    assert lines[0].startswith("Where: n2, impl/server/driver.py:336 in _step_core")
    assert "For: entry 71 of term 3, Set(key='r3', value=b'75')" in lines
