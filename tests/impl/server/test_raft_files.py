"""A damaged bootstrap or recovery file is reported as damage, and not as a bug of the agent."""

import asyncio
from contextlib import closing

import pytest

from splitbrain.impl.raft import RestoredState
from splitbrain.impl.real_ports import SystemDisk
from splitbrain.impl.server import bootstrap, recovery
from splitbrain.impl.storage import CorruptData

READERS = {
    bootstrap.FILE: lambda disk: bootstrap.Bootstrapper("id", None, disk),
    recovery.SAVED_FILE: lambda disk: asyncio.run(recovery.apply_peers_file_recovery(disk, RestoredState())),
}


@pytest.mark.parametrize("content", [b"", bytes(64), b"\x81\xa1"], ids=["empty", "zeroed", "cut"])
@pytest.mark.parametrize("name", READERS)
def test_a_damaged_file_is_named_and_kept(tmp_path, name, content):
    (tmp_path / name).write_bytes(content)
    with closing(SystemDisk(tmp_path)) as disk, pytest.raises(CorruptData, match=name):
        READERS[name](disk)
    assert (tmp_path / name).read_bytes() == content
