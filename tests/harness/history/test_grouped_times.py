"""A point in a time may group thousands. The reader refuses a file whose order depends on that."""

import pytest

from splitbrain.harness.history import BrokenHistory, formats


def read(tmp_path, times):
    events = ("0;invoke;write;1", "0;ok;write;1", "1;invoke;read;", "1;ok;read;1")
    rows = (f"{event};{time}\n" for event, time in zip(events, times.split(), strict=True))
    (tmp_path / "history.csv").write_text("process;type;f;value;time\n" + "".join(rows))
    return formats.read(tmp_path / "history.csv")


def test_times_whose_order_is_ambiguous_are_refused(tmp_path):
    with pytest.raises(BrokenHistory, match=r":4: .*1\.500.* is ambiguous beside 900"):
        read(tmp_path, "800 900 1.500 1.600")


@pytest.mark.parametrize("times", ["1.100 1.200 1.500 2.000", "0 1 1.500 1.600", "0.5 1.500 2 3"])
def test_times_with_one_order_are_read(tmp_path, times):
    assert [op.process for op in read(tmp_path, times).ops] == [0, 0, 1, 1]
