"""A register that is written by restores of snapshots, and otherwise compared and set.

A snapshot that has one key is a write of that key, by another way through the log. So checkers of registers
judge restores as well.
"""

from __future__ import annotations

from typing import Any

import msgspec

from splitbrain.harness.generator import Source
from splitbrain.harness.systems import Options
from splitbrain.harness.systems.clients import KV, Refused
from splitbrain.harness.systems.consul_api.client import ConsulKV, check_response
from splitbrain.harness.systems.consul_api.features import HTTP_PORT
from splitbrain.harness.systems.proconsul.adapter import Proconsul
from splitbrain.harness.systems.support.http import HttpClient
from splitbrain.harness.test import Test
from splitbrain.harness.worlds import Cluster
from splitbrain.impl.features.kv import Set
from splitbrain.impl.formats.snapshot_archive import ArchiveMetadata, pack_archive
from splitbrain.impl.state import encode_command
from splitbrain.workloads.register import Register, RegisterGenerator, _ActiveKey
from tests.support import states


class OneRegister(Register):
    """A restore takes all other keys away: so there is one, for the whole run."""

    def generator(self, test: Test) -> Source:
        return RegisterGenerator((_ActiveKey("r0", begun=-1_000_000, is_deletable=True),), 1)


class Restoring(Proconsul):
    async def open_key_value_client(self, cluster: Cluster, options: Options, node: str) -> KV:
        return _Restoring(HttpClient(cluster, node, HTTP_PORT), options.reads)


class _Restoring(ConsulKV):
    async def write(self, key: str, value: Any) -> None:
        machine = states.empty()
        machine.apply(1, encode_command(Set(key, msgspec.json.encode(value))))
        archive = await pack_archive(ArchiveMetadata(1, 1, 0), machine.capture_view().encode_chunks())
        answer = await self._client.request("PUT", "/v1/snapshot", archive)
        if "nothing is restored" in answer.text():
            raise Refused(answer.text())
        check_response(answer)
