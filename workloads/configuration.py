"""Reconfiguration of running agents: each operation changes one agent, and observes the effect.

    reload    valid files take effect, and settings that need a restart are reported
    reject    files with one mistake are refused, and change nothing
    renew     a reloaded certificate is presented on all TLS ports
    limit     a reloaded rate limit refuses requests, until it is lifted
    token     a new default token decides requests that have none
    inspect   the agent reports its role and address, and its metrics count requests
    monitor   the log stream shows a reload

An operation's value seeds its choices. It is `info` if a fault restarts or reloads the agent meanwhile.
"""

from __future__ import annotations

import asyncio
import re
from collections.abc import Mapping, Sequence
from random import Random
from typing import Any

import msgspec

from splitbrain.checkers.evidence.operations import OperationsRecover
from splitbrain.checkers.evidence.requirement import Requirement
from splitbrain.checkers.expectations import Expectations
from splitbrain.harness import generator as gen
from splitbrain.harness.generator import Context, Operation, Source
from splitbrain.harness.run_view import RunView
from splitbrain.harness.systems.clients import Indeterminate, Refused
from splitbrain.harness.systems.consul_api.client import check_response
from splitbrain.harness.systems.consul_api.features import (
    HTTP_PORT,
    HTTPS_PORT,
    MANAGEMENT_TOKEN,
    RECOVERY_TOKEN,
    SERVER_PORT,
)
from splitbrain.harness.systems.consul_api.files import build_certificate_files
from splitbrain.harness.systems.consul_api.http import TOKEN_HEADER
from splitbrain.harness.systems.consul_api.probes import fetch_certificate_serial, send_bytes
from splitbrain.harness.systems.consul_api.syntax import draw_address_template
from splitbrain.harness.systems.support.certificates import make_client_context
from splitbrain.harness.test import Checker, Client, Test, Workload
from splitbrain.harness.workload_profile import WorkloadProfile
from splitbrain.harness.worlds import Cluster
from splitbrain.workloads._checkers import build_common_checkers
from splitbrain.workloads._operated import OperatorClient, perform_in_order
from splitbrain.workloads._overlays import NEEDING_RESTART, draw_broken_overlay, draw_overlay

_WEIGHTS = {"reload": 4, "reject": 8, "renew": 1, "limit": 1, "token": 1, "inspect": 1, "monitor": 1}
_TEXTS = ("plain", 'a "quoted"\t\\ text', "two\n  lines\n", "${kept} $ # //", "grüße")
_REFUSAL = "the configuration was not reloaded"
_OPERATIONS_PER_SECOND = 12
"""The highest rate, because a reload costs as much as dozens of writes."""

_Comparisons = dict[str, tuple[Any, Any]]
"""The expected and the observed value of each observation."""


class Configuration(Workload):
    """A workload that checks that agents apply valid configurations, and refuse broken ones as a whole."""

    name = "configuration"
    sweep_weight = 3
    rate = float(_OPERATIONS_PER_SECOND)
    features = frozenset({"acl", "overlay", "tls"})
    profile = WorkloadProfile(
        follows_members=False,
        functions=("reload", "reject", "renew", "limit", "token", "inspect", "monitor", "read"),
    )

    def generator(self, test: Test) -> Source:
        def draw_operation(context: Context) -> Operation:
            if context.random.random() * test.rate > _OPERATIONS_PER_SECOND:
                return self.make_probe_operation()
            (f,) = context.random.choices(list(_WEIGHTS), list(_WEIGHTS.values()))
            return Operation(f, context.random.getrandbits(30))

        return gen.repeat(draw_operation)

    def final_generator(self, test: Test) -> Source:
        return perform_in_order(*(Operation(f, 0) for f in _WEIGHTS))

    def make_probe_operation(self) -> Operation:
        return Operation("read")

    def get_seconds_to_run_after_heal(self, test: Test) -> float:
        return 2.0

    async def open(self, test: Test, cluster: Cluster, node: str) -> Client:
        return ConfigurationClient(test, cluster, node)

    def list_requirements(self, test: RunView) -> Sequence[Requirement]:
        return [OperationsRecover(["reload"], on_every_node=False)]

    def checkers(self, test: RunView) -> Sequence[Checker]:
        return Expectations(("reload", "reject")), *build_common_checkers(test)


class ConfigurationClient(OperatorClient):
    """The client of the `configuration` workload."""

    async def invoke(self, operation: Operation) -> Any:
        if operation.f == "read":
            await self.call("GET agent/self")
            return None
        if operation.f not in _WEIGHTS:
            raise ValueError(f"no such operation on configurations: {operation.f}")
        files = self.system.get_agent_files()
        async with files.editing[self.node]:
            self._version = files.versions[self.node]
            await self.call("GET agent/self")  # the agent has read its files
            try:
                found: _Comparisons = await getattr(self, f"_{operation.f}")(Random(operation.value))
            except (Refused, OSError) as error:
                raise Indeterminate(str(error)) from error
            if self._version != files.versions[self.node]:
                raise Indeterminate(f"{self.node} was restarted or reloaded")
        return {
            "expected": {name: expected for name, (expected, _) in found.items()},
            "observed": {name: observed for name, (_, observed) in found.items()},
        }

    async def _apply(self, files: Mapping[str, bytes]) -> list[str] | str:
        """Reload with these files. Return the settings that wait for a restart, or the agent's refusal."""
        await self.system.get_agent_files().write_overlay(self.cluster, self.node, files, self._version)
        response = await self.send("PUT agent/reload", headers={TOKEN_HEADER: RECOVERY_TOKEN})
        if _REFUSAL in response.text() and "[Errno" not in response.text():  # a disk fault may refuse any
            return response.text().replace(self.cluster.get_home_directory(self.node), "~")
        return sorted(msgspec.json.decode(check_response(response).body)["AfterRestart"])

    async def _list_services(self) -> list[dict[str, Any]]:
        services = (await self.call("GET agent/services")).values()
        return [
            {"name": one["Service"], "port": one["Port"], "tags": one["Tags"], "meta": one["Meta"]}
            for one in sorted(services, key=lambda one: one["Service"])
            if one["Service"].startswith("overlay-")
        ]

    async def _reload(self, random: Random) -> _Comparisons:
        services = [_draw_service(name, random) for name in "abc" if random.random() < 0.6]
        config: dict[str, Any] = {"services": services}
        changes = random.sample(NEEDING_RESTART, random.randrange(3))
        if self.system.has_address_templates(self.cluster, self.options, self.node):
            config["advertise_addr"] = draw_address_template(self.cluster.address(self.node), random)
        for change, _ in changes:
            config |= change
        waiting = await self._apply(draw_overlay(config, random))
        return {
            "the response": (sorted(name for _, name in changes if name), waiting),
            "the services": (services, await self._list_services()),
        }

    async def _reject(self, random: Random) -> _Comparisons:
        service = _draw_service("rejected", random)
        response = await self._apply(draw_broken_overlay({"services": [service]}, random))
        return {
            "a refusal": (True, isinstance(response, str)),
            "the refused service": (False, service in await self._list_services()),
        }

    async def _renew(self, random: Random) -> _Comparisons:
        serial, context = random.randrange(1 << 24, 1 << 30), make_client_context("harness")
        found: _Comparisons = {
            "the response": ([], await self._apply(build_certificate_files(self.options, self.node, serial)))
        }
        for port in (HTTPS_PORT, SERVER_PORT) if self.is_server else (HTTPS_PORT,):
            presented = await fetch_certificate_serial(self.cluster, self.node, port, context)
            found[f"on port {port} the certificate"] = serial, presented
        return found

    async def _limit(self, random: Random) -> _Comparisons:
        found: _Comparisons = {}
        for rate in (0, -1):
            await self._apply(draw_overlay({"limits": {"rpc_rate": rate, "rpc_max_burst": 0}}, random))
            response = await self.send("GET status/leader")
            found[f"a refusal at rate {rate}"] = rate == 0, response.status == 429
        return found

    async def _token(self, random: Random) -> _Comparisons:
        found: _Comparisons = {}
        request = f"PUT agent/token/{random.choice(('default', 'acl_token'))}"
        for token, status in (("anonymous", 403), (RECOVERY_TOKEN, 200)):
            await self.call(request, {"Token": token})
            if random.random() < 0.5:  # the files' token must not replace it
                await self._apply({})
            response = await self.send("GET agent/self", headers={TOKEN_HEADER: ""})
            found[f"with the default token {token} the status"] = status, response.status
        await self.call(request, {"Token": MANAGEMENT_TOKEN})
        return found

    async def _inspect(self, random: Random) -> _Comparisons:
        config = (await self.call("GET agent/self"))["Config"]
        samples = (await self.call("GET agent/metrics"))["Samples"]
        before = sum(one["Count"] for one in samples if one["Labels"].get("path") == "v1_agent_version")
        requests = random.randint(1, 3)
        for _ in range(requests):
            await self.call("GET agent/version")
        text = check_response(await self.send("GET agent/metrics?format=prometheus")).text()
        after = sum(map(int, re.findall(r'consul_api_http_count\{.*"v1_agent_version"\} (\d+)', text)))
        return {
            "the server flag": (self.is_server, config["Server"]),
            "the address": (self.cluster.address(self.node), config["AdvertiseAddr"]),
            "all requests counted": (True, after - before >= requests),
            "means between the extremes": (
                True,
                all(one["Min"] - 1e-6 <= one["Mean"] <= one["Max"] + 1e-6 for one in samples),
            ),
        }

    async def _monitor(self, random: Random) -> _Comparisons:
        as_json = random.random() < 0.5
        request = f"GET /v1/agent/monitor?token={RECOVERY_TOKEN}{'&logjson' * as_json} HTTP/1.1\r\n\r\n"
        async with send_bytes(self.cluster, self.node, HTTP_PORT, request.encode()) as reader:
            await reader.readuntil(b"\r\n\r\n")
            await self._apply({})
            async with asyncio.timeout(2):
                while b"read the configuration again" not in (line := await reader.readuntil(b"\n")):
                    pass
        pattern = rb'\{"@level":"info",.*"@module":"agent"' if as_json else rb"\d{4}-\S+Z \[INFO\] +agent: "
        return {"a well-formed log line": (True, bool(re.match(pattern, line)))}


def _draw_service(name: str, random: Random) -> dict[str, Any]:
    return {
        "name": f"overlay-{name}",
        "port": random.randrange(1, 65536),
        "tags": random.sample(("a", "b", "c"), random.randint(1, 3)),
        "meta": {"text": random.choice(_TEXTS)},
    }
