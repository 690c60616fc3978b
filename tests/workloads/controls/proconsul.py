"""Gross defects in front of a simulated proconsul, for the workloads that call Consul's API."""

import re

from splitbrain.harness.systems.proconsul.adapter import Proconsul
from splitbrain.harness.systems.support.http import HttpClient, HttpResponse

DEFECTS = ("drop", "w-refuse", "h-refuse", "f-noread")

_DROPPED = re.compile(
    r"DELETE |(PUT|POST) /v1/(kv/|snapshot|operator/keyring|catalog/|agent/(service|check|token))"
)
"""The writes whose response has no data, so that it can be forged."""
_ACKNOWLEDGED = HttpResponse(200, {}, b"true")
_REFUSED = HttpResponse(500, {}, b"No cluster leader")


def install_defect(monkeypatch, defect):
    """Give every agent's HTTP API the defect, once the cluster is ready. The faults must be partitions."""
    await_ready, request = Proconsul.await_ready, HttpClient.request
    in_effect = set()

    async def await_ready_and_watch_faults(self, cluster, options, timeout):
        await await_ready(self, cluster, options, timeout)
        in_effect.update(("drop", "w-refuse"))
        cut = type(cluster).cut

        async def cut_and_record(self, links):
            links = list(links)
            await cut(self, links)
            if links or "f-noread" in in_effect:
                in_effect.add("f-noread" if links else "h-refuse")

        monkeypatch.setattr(type(cluster), "cut", cut_and_record)

    async def request_with_defect(self, method, path, body=b"", headers=None):
        if defect == "drop":
            is_affected = _DROPPED.match(f"{method} {path}")
        else:
            is_affected = (method == "GET") == (defect == "f-noread")
        if defect not in in_effect or not is_affected:
            return await request(self, method, path, body, headers)
        await request(self, "GET", "/v1/status/leader")  # a forged response takes a round trip too
        return _ACKNOWLEDGED if defect == "drop" else _REFUSED

    monkeypatch.setattr(Proconsul, "await_ready", await_ready_and_watch_faults)
    monkeypatch.setattr(HttpClient, "request", request_with_defect)
