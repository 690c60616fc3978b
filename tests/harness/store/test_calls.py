"""The stored record of calls."""

from pathlib import Path

import pytest

from splitbrain.harness.store import calls
from splitbrain.harness.store.errors import NewerFormat


@pytest.mark.parametrize("version", [1, 3])
def test_the_sample_opens_whole_and_a_newer_format_is_refused(tmp_path, version):
    sample, file = (
        Path(__file__).with_name(f"calls-format-{version}.json").read_text().strip(),
        tmp_path / calls.FILE,
    )
    file.write_text(sample)
    calls.write(tmp_path, calls.read(tmp_path))
    assert file.read_text() == sample.replace(f'"format":{version}', '"format":3')
    file.write_text('{"format": 4}')
    with pytest.raises(NewerFormat):
        calls.read(tmp_path)
