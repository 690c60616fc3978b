"""/v1/snapshot: the whole state as a file, and what is refused. `tests/impl/server/` has real servers."""

from __future__ import annotations

import asyncio
import gzip
import io
import json
import tarfile
from collections.abc import Callable
from typing import Any, cast

import pytest

from splitbrain.impl.features import TABLES, snapshot
from splitbrain.impl.features.catalog import NODES
from splitbrain.impl.features.kv import PAIRS
from splitbrain.impl.formats.snapshot_archive import (
    ArchiveMetadata,
    BrokenArchive,
    pack_archive,
    unpack_archive,
)
from splitbrain.impl.requests import FailureCode, RequestFailed
from splitbrain.impl.state import encode_command
from tests.support import states


def put(api: Any, path: str, content: Any = None) -> Any:
    answer = api("PUT", path, b"" if content is None else json.dumps(content).encode())
    assert answer.status == 200, answer.body
    return json.loads(answer.body)


def index(api: Any, path: str) -> int:
    return int(api("GET", path).headers["x-consul-index"])


def register(api: Any, *services: str) -> None:
    for name in services:
        put(api, "/v1/catalog/register", {"Node": "n1", "Address": "::1", "Service": {"Service": name}})


def test_a_state_comes_back_as_it_was_and_newer_than_all_that_was_read(api: Any) -> None:
    paths = ["/v1/kv/changed", "/v1/kv/new", "/v1/kv/?recurse", "/v1/kv/a/?keys", "/v1/catalog/services"]
    paths += ["/v1/health/service/web", "/v1/catalog/service/db", "/v1/session/list", "/v1/query"]
    put(api, "/v1/kv/changed", "old")
    put(api, "/v1/kv/a/removed", 1)
    register(api, "web")
    taken = api("GET", "/v1/snapshot")
    assert (taken.status, taken.headers["content-type"]) == (200, "application/x-gzip")
    assert int(taken.headers["x-consul-index"]) == api.agent.machine.last_applied
    put(api, "/v1/kv/changed", "new")
    put(api, "/v1/kv/new", 1)
    api("DELETE", "/v1/kv/a/removed")
    register(api, "db")
    before = {path: index(api, path) for path in paths}
    assert api("PUT", "/v1/snapshot", taken.body).status == 200
    assert api("GET", "/v1/kv/changed?raw").body == b'"old"'
    assert api("GET", "/v1/kv/new").status == 404
    assert json.loads(api("GET", "/v1/kv/?keys").body) == ["a/removed", "changed"]
    assert json.loads(api("GET", "/v1/catalog/services").body) == {"web": []}
    assert {path for path in paths if index(api, path) <= before[path]} == set()
    assert not len(api.agent.machine.store[snapshot.PARTS])


def test_a_state_of_many_parts_comes_back_whole(api: Any, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(snapshot, "PART_BYTES", 50)
    for number in range(30):
        put(api, f"/v1/kv/{number}", "of some length")
    keys, taken = api("GET", "/v1/kv/?keys").body, api("GET", "/v1/snapshot").body
    api("DELETE", "/v1/kv/?recurse")
    assert api("PUT", "/v1/snapshot", taken).status == 200
    assert sum(isinstance(request, snapshot.StageRestorePart) for request in api.agent.requests) > 10
    assert api("GET", "/v1/kv/?keys").body == keys


def test_parts_of_somebody_who_is_gone_are_forgotten_and_not_those_that_come_slowly() -> None:
    machine = states.empty()

    def stage(restore: str, number: int) -> None:
        part = snapshot.RestorePart(restore, number, b"")
        machine.apply(machine.last_applied + 1, encode_command(snapshot.StageRestorePart(part)))

    class Leader:
        """Its time passes while it sleeps."""

        def __init__(self) -> None:
            self.store, self.clock, self.now_ns = machine.store, self, 0

        def monotonic_ns(self) -> int:
            return self.now_ns

        async def sleep(self, duration_ns: int) -> None:
            self.now_ns += duration_ns
            if self.now_ns > 2 * snapshot.ABANDONED_NS:
                raise TimeoutError
            stage("slow", len(machine.store[snapshot.PARTS].list_rows_with_prefix("slow/")))

        async def apply(self, command: Any) -> Any:
            return machine.apply(machine.last_applied + 1, encode_command(command))

    stage("gone", 0)
    with pytest.raises(TimeoutError):
        asyncio.run(snapshot.discard_abandoned_restores(cast(Any, Leader())))
    assert {part.restore for part in machine.store[snapshot.PARTS]} == {"slow"}
    assert len(machine.store[snapshot.PARTS]) == 2 * snapshot.ABANDONED_NS // snapshot.POLL_NS


def test_a_restore_whose_last_step_may_have_happened_is_not_said_to_have_failed() -> None:
    async def apply(command: Any) -> Any:
        if isinstance(command, snapshot.RestoreSnapshot):
            raise RequestFailed("leadership lost before the entry was committed", FailureCode.UNKNOWN)

    async def restore() -> None:
        await snapshot.restore_from_archive(
            await pack_archive(ArchiveMetadata(1, 1, 0), states.empty().capture_view().encode_chunks()),
            TABLES,
            "id",
            apply,
        )

    with pytest.raises(RequestFailed) as caught:
        asyncio.run(restore())
    assert (caught.value.code, str(caught.value)) == (
        FailureCode.UNKNOWN,
        "leadership lost before the entry was committed",
    )


def test_a_cluster_takes_the_state_of_another_one_whose_log_was_longer(new_api: Callable[[], Any]) -> None:
    old, new = new_api(), new_api()
    for number in range(50):
        put(old, "/v1/kv/key", number)
    put(new, "/v1/kv/other", 1)
    assert new("PUT", "/v1/snapshot", old("GET", "/v1/snapshot").body).status == 200
    (pair,) = json.loads(new("GET", "/v1/kv/key").body)
    assert pair["ModifyIndex"] == new.agent.machine.last_applied < 50
    assert put(new, f"/v1/kv/key?cas={pair['ModifyIndex']}", "next") is True
    assert index(new, "/v1/kv/key") > pair["ModifyIndex"]


def test_who_holds_a_lock_that_a_restored_state_does_not_know_has_time_to_notice(api: Any) -> None:
    check = {"CheckID": "serfHealth", "Name": "Serf Health Status", "Status": "passing"}
    put(api, "/v1/catalog/register", {"Node": "n1", "Address": "::1", "Check": check})
    before = put(api, "/v1/session/create", {"LockDelay": "5s"})["ID"]
    put(api, f"/v1/kv/lock?acquire={before}", 1)
    taken = api("GET", "/v1/snapshot").body
    put(api, f"/v1/kv/lock?release={before}", 1)
    holder = put(api, "/v1/session/create", {"LockDelay": "5s"})["ID"]
    for key in ("lock", "another"):
        assert put(api, f"/v1/kv/{key}?acquire={holder}", 2) is True
    api("PUT", "/v1/snapshot", taken)
    (lock,) = json.loads(api("GET", "/v1/kv/lock").body)
    assert (lock["Session"], lock["LockIndex"]) == (before, 2), "a fencing token does not fall"
    next_ = put(api, "/v1/session/create", {"LockDelay": "0s"})["ID"]
    assert put(api, f"/v1/kv/another?acquire={next_}", 3) is False
    assert put(api, f"/v1/kv/free?acquire={next_}", 3) is True


def _strange(kind: bytes = tarfile.REGTYPE, link: str = "", pax: dict[str, str] | None = None) -> bytes:
    """An archive with one file that is none, or says that it is larger than it is."""
    info = tarfile.TarInfo("meta.json")
    info.type, info.linkname, info.pax_headers = kind, link, pax or {}
    return gzip.compress(info.tobuf(tarfile.PAX_FORMAT) + bytes(1024))


ENDLESS = {f"GNU.sparse.{name}": value for name, value in (("size", str(2**50)), ("map", "0,0"))}


def _tar(**files: bytes) -> bytes:
    out = io.BytesIO()
    with tarfile.open(fileobj=out, mode="w:gz") as tar:
        for name, content in files.items():
            info = tarfile.TarInfo(name.replace("_", "."))
            info.size = len(content)
            tar.addfile(info, io.BytesIO(content))
    return out.getvalue()


@pytest.mark.parametrize(
    ("archive", "why"),
    [
        (b"", "truncated"),
        (b"not a snapshot", "cannot unpack the snapshot"),
        (gzip.compress(b"a text"), "failed reading snapshot"),
        (_tar(passwd=b"root"), '"passwd" does not belong in a snapshot'),
        (_strange(tarfile.SYMTYPE, "meta.json"), '"meta.json" does not belong'),
        (_strange(tarfile.LNKTYPE, "/etc/passwd"), '"meta.json" does not belong'),
        (_strange(pax=ENDLESS), '"meta.json" does not belong'),
        (_tar(meta_json=b"{}"), "there is no SHA256SUMS in it"),
        (_tar(meta_json=b"{}", state_bin=b"", SHA256SUMS=b""), "does not match its checksum"),
    ],
    ids=(
        "nothing",
        "text",
        "compressed-text",
        "another-file",
        "loop",
        "link",
        "sparse",
        "no-sums",
        "wrong-sums",
    ),
)
def test_what_is_no_snapshot_is_refused_with_a_word(api: Any, archive: bytes, why: str) -> None:
    put(api, "/v1/kv/key", 1)
    before = api.agent.machine.compute_digest()
    answer = api("PUT", "/v1/snapshot", archive)
    assert (answer.status, why in answer.body.decode()) == (500, True), answer.body
    assert api.agent.machine.compute_digest() == before


def test_a_snapshot_that_is_torn_or_changed_anywhere_is_refused(api: Any) -> None:
    put(api, "/v1/kv/key", "value")
    archive = api("GET", "/v1/snapshot").body

    async def refused(broken: bytes) -> bool:
        try:
            return (await unpack_archive(broken))[1] == whole  # what gzip's header says besides does no harm
        except BrokenArchive:
            return True

    async def all_refused() -> list[int]:
        torn = [size for size in range(len(archive)) if not await refused(archive[:size])]
        changed = [archive[:at] + bytes([archive[at] ^ 4]) + archive[at + 1 :] for at in range(len(archive))]
        return torn + [at for at, broken in enumerate(changed) if not await refused(broken)]

    whole = asyncio.run(unpack_archive(archive))[1]
    assert asyncio.run(all_refused()) == []


def test_a_state_that_contradicts_itself_is_not_restored(api: Any) -> None:
    """The next command that counts on what is missing would end every server, at each start again."""
    register(api, "web")
    machine = states.empty()
    machine.restore(api.agent.machine.encode_snapshot())
    machine.store[NODES].remove(machine.last_applied, "n1")
    archive = asyncio.run(pack_archive(ArchiveMetadata(1, 1, 0), machine.capture_view().encode_chunks()))
    answer = api("PUT", "/v1/snapshot", archive)
    assert (answer.status, b"refers to a missing node" in answer.body) == (500, True), answer.body
    assert put(api, "/v1/catalog/deregister", {"Node": "n1"}) is True


def test_a_server_that_restarts_in_the_middle_of_a_restore_has_the_state_of_the_others(api: Any) -> None:
    """Whatever it finds on its disk: a snapshot of Raft's, and the log behind it."""
    put(api, "/v1/kv/key", "old" * 20)
    _, state = asyncio.run(unpack_archive(api("GET", "/v1/snapshot").body))
    half = len(state) // 2
    machine = states.empty()
    commands = [
        snapshot.StageRestorePart(snapshot.RestorePart("another", 0, b"of an abandoned restore")),
        snapshot.StageRestorePart(snapshot.RestorePart("id", 1, state[half:])),
        snapshot.StageRestorePart(snapshot.RestorePart("id", 0, state[:half])),
        snapshot.RestoreSnapshot("id", 2),
        snapshot.DiscardRestoreParts("another"),
    ]
    found = []
    restarted = []
    for number, command in enumerate(commands, 1):
        restarted.append(states.empty())
        restarted[-1].restore(machine.encode_snapshot())
        for one in (machine, *restarted):
            one.apply(number, encode_command(command))
        assert {one.compute_digest() for one in restarted} == {machine.compute_digest()}
        found.append(len(machine.store[PAIRS]))
    assert found == [0, 0, 0, 1, 1]
    assert machine.apply(9, encode_command(snapshot.RestoreSnapshot("id", 2))), "its parts are gone"
    assert len(machine.store[PAIRS]) == 1
