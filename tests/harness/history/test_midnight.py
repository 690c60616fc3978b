"""Times of day do not say on which side of midnight an event is."""

import pytest

from splitbrain.harness.history import BrokenHistory, formats


def test_times_of_day_that_cross_midnight_are_refused(tmp_path):
    rows = "0,invoke,write,1,23:59:58\n0,ok,write,1,23:59:59\n1,invoke,read,,00:00:01\n1,ok,read,,00:00:02\n"
    (tmp_path / "history.csv").write_text("process,type,f,value,time\n" + rows)
    with pytest.raises(BrokenHistory, match=r":4: .*midnight: add the dates"):
        formats.read(tmp_path / "history.csv")
    assert [op.process for op in formats.read(tmp_path / "history.csv", ignore=["time"]).ops] == [0, 0, 1, 1]
