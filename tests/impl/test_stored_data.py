"""Data of earlier releases opens whole. Data of a newer release is refused and left untouched."""

import asyncio
import json
import shutil
import struct

import msgspec
import pytest
from msgspec.structs import replace

from splitbrain.impl.features import kv
from splitbrain.impl.formats import snapshot_archive
from splitbrain.impl.program import BROKEN_INPUT, FatalError, program
from splitbrain.impl.real_ports import SystemDisk, make_system_ports
from splitbrain.impl.server.data_directory import FORMATS
from splitbrain.impl.state import GarbledSnapshot
from splitbrain.impl.state.errors import GarbledCommand
from splitbrain.impl.storage.format import decode_snapshot, encode_snapshot
from tests.support import states
from tests.support.addresses import subnet
from tests.support.processes import Process
from tests.support.proconsul_releases import (
    ACL,
    FIRST,
    PREVIOUS,
    SAMPLE_FLAGS,
    SAMPLES,
    SNAPSHOTS_OFTEN,
    TOKEN,
    await_snapshot,
    config_flag,
    read_all,
    send,
    set_agent_token,
)


@pytest.fixture
def start(tmp_path):
    """`start(settings)` runs a server on `tmp_path/data`."""
    agents = []

    def start_server(settings):
        agents.append(Process(tmp_path, f"{subnet()}.1", [*SAMPLE_FLAGS, config_flag(tmp_path, settings)]))
        agents[-1].await_serving(60)
        return agents[-1]

    yield start_server
    for agent in agents:
        agent.kill()


def responses_of(release):
    return json.loads((SAMPLES / release / "responses.json").read_text())


def state_of(release):
    return decode_snapshot("snapshot", (SAMPLES / release / "data/snapshot").read_bytes()).data


# --- Earlier releases


@pytest.mark.parametrize(
    ("release", "settings"), [(FIRST, {}), (PREVIOUS, {"acl": ACL}), ("2eba0c2", {"acl": ACL})]
)
def test_a_data_directory_opens_with_every_value_and_index(tmp_path, start, release, settings):
    shutil.copytree(SAMPLES / release / "data", tmp_path / "data")
    expected = responses_of(release)
    agent = start(settings | SNAPSHOTS_OFTEN)
    assert read_all(agent, expected) == expected
    if release != FIRST:
        assert json.loads(send(agent, "GET", "/v1/agent/services"))["web"]["Tags"] == ["sample"]

    await_snapshot(agent)  # replaces the release's snapshot
    agent.kill()
    assert read_all(start(settings), expected) == expected


@pytest.mark.parametrize("release", [PREVIOUS, "2eba0c2"])
def test_an_archive_of_an_earlier_release_is_restored(start, release):
    agent = start({})
    send(agent, "PUT", "/v1/snapshot", (SAMPLES / release / "backup.snap").read_bytes())

    def contents(responses):
        return [(one["Key"], one["Value"], one["Flags"]) for one in responses["/v1/kv/?recurse"][2]]

    assert contents(read_all(agent)) == contents(responses_of(release))


def test_state_version_1_migrates_to_a_state_that_survives_another_snapshot():
    migrated, again = states.empty(), states.empty()
    migrated.restore(state_of(FIRST))
    again.restore(migrated.encode_snapshot())
    assert b"version\x01" in state_of(FIRST) and b"version\x02" in migrated.encode_snapshot()
    assert again.compute_digest() == migrated.compute_digest()
    for prefix in ("snapshot/", "snapshot/tree/", "snapshot/deleted"):  # the last two have only tombstones
        _, index, pairs = responses_of(FIRST)[f"/v1/kv/{prefix}?recurse"]
        found_index, found = kv.list_pairs_with_index(again.store, prefix)
        assert (found_index, len(found)) == (int(index), len(pairs or ()))


def test_a_truncated_state_of_version_1_is_refused():
    state, machine = state_of(FIRST), states.empty()
    for length in range(len(state)):
        with pytest.raises(GarbledSnapshot):
            machine.restore(state[:length])


# --- A newer release


def newer_header(content):
    """Keep only the magic: a newer format may change everything behind its version."""
    return content[:8] + struct.pack("<I", 2)


def newer_state(content):
    header = msgspec.msgpack.encode({"version": 3, "tables": "of another type"})
    state = struct.pack("<I", len(header)) + header
    return encode_snapshot(replace(decode_snapshot("snapshot", content), data=state))


def newer_table(content):
    snapshot = decode_snapshot("snapshot", content)
    return encode_snapshot(replace(snapshot, data=snapshot.data.replace(b"\xa5pairs", b"\xa5later", 1)))


def newer_map(codec):
    return lambda _: codec.encode({"version": 2, "services": "of another type"})


def files_of(directory):
    files = (path for path in directory.rglob("*") if path.is_file() and path.name != ".lock")
    return {path: (path.stat().st_ino, path.read_bytes()) for path in files}


async def run_agent(directory):
    host = f"{subnet()}.1"
    flags = [f"-data-dir={directory}", f"-bind={host}", f"-client={host}", *SAMPLE_FLAGS]
    disk = SystemDisk(directory)
    try:
        async with asyncio.timeout(60):
            await program(["agent", *flags])(make_system_ports(disk))
    finally:
        disk.close()


@pytest.mark.parametrize(
    ("file", "rewrite"),
    [
        ("log-*", newer_header),
        ("snapshot", newer_header),
        ("snapshot", newer_state),
        ("snapshot", newer_table),
        ("founding", newer_map(msgspec.msgpack)),
        ("recovery", newer_map(msgspec.msgpack)),
        ("services", newer_map(msgspec.msgpack)),
        ("acl-tokens.json", newer_map(msgspec.json)),
        ("serf/local.keyring", newer_map(msgspec.json)),
        ("serf/remote.keyring", newer_map(msgspec.json)),
    ],
)
def test_a_file_of_a_newer_format_is_refused_and_no_file_changes(tmp_path, file, rewrite):
    data = shutil.copytree(SAMPLES / PREVIOUS / "data", tmp_path / "data")
    path = max(data.glob(file))
    path.write_bytes(rewrite(path.read_bytes()))
    before = files_of(data)
    with pytest.raises(FatalError, match="use the newer version") as refusal:
        asyncio.run(run_agent(data))
    assert refusal.value.code == BROKEN_INPUT
    assert not {"empty", "remove"} & set(str(refusal.value).lower().split())
    assert files_of(data) == before


def test_every_file_that_an_agent_writes_has_a_version(tmp_path, start):
    agent = start({"acl": ACL | {"tokens": {"initial_management": TOKEN}}})
    set_agent_token(agent)
    send(agent, "PUT", "/v1/agent/service/register", {"Name": "web"})
    agent.kill()
    node_id = (tmp_path / "data/node-id").read_text().strip()
    (tmp_path / "data/peers.json").write_text(json.dumps([{"id": node_id, "address": f"{agent.host}:8300"}]))
    agent.start()
    agent.await_serving(60)
    agent.kill()

    names = {path.name for path in files_of(tmp_path / "data")}
    small = {name for name in names if name != "node-id" and not name.startswith(("log-", "."))}
    assert small == {"founding", "recovery", "services", "acl-tokens.json"}
    for name in small:
        version, decode = FORMATS[name]
        assert decode((tmp_path / "data" / name).read_bytes())["version"] == version


def test_a_command_of_a_newer_release_is_not_applied():
    machine = states.empty()
    with pytest.raises(GarbledCommand, match="use the newer version"):
        machine.apply(1, msgspec.msgpack.encode({"type": "of-a-newer-release"}))
    assert machine.last_applied == 0


def test_an_archive_of_a_newer_format_is_refused(monkeypatch):
    with monkeypatch.context() as patch:
        patch.setattr(snapshot_archive, "VERSION", snapshot_archive.VERSION + 1)
        archive = asyncio.run(
            snapshot_archive.pack_archive(snapshot_archive.ArchiveMetadata(1, 1, 0), [state_of(PREVIOUS)])
        )
    with pytest.raises(snapshot_archive.BrokenArchive, match="use the newer version"):
        asyncio.run(snapshot_archive.unpack_archive(archive))
