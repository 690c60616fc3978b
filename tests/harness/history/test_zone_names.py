"""A zone's name does not determine its offset."""

import pytest

from splitbrain.harness.history import BrokenHistory, times


def test_zone_names_without_offsets_must_agree():
    def convert(*column):
        return times.to_nanoseconds(column, None, lambda at, why: BrokenHistory("file", at + 1, why))[0]

    assert convert("2026-10-25 02:00:00 CET", "2026-10-25 02:00:01 CET") == [0, 10**9]
    assert convert("2026-10-25 02:59:59 +0200 CEST", "2026-10-25 02:00:00 +0100 CET") == [0, 10**9]
    with pytest.raises(BrokenHistory, match="in CET, without an offset, but the first is a date in CEST"):
        convert("2026-10-25 02:59:59 CEST", "2026-10-25 02:00:00 CET")
