"""The two meanings of a real etcd's 404."""

import asyncio
import json
import shutil

import pytest

from splitbrain.harness.systems import await_nodes
from splitbrain.harness.systems.etcd.gateway import GatewayConnection, LeaseExpired
from splitbrain.harness.systems.support.http import HttpClient
from splitbrain.harness.worlds import SetupError
from splitbrain.harness.worlds.netns.cluster import Netns
from tests.support.privileges import require_real_processes


@pytest.mark.skipif(not shutil.which("etcd"), reason="etcd is not installed")
@pytest.mark.parametrize(
    ("has_gateway", "error", "text"),
    [(True, LeaseExpired, "lease"), (False, SetupError, "enable-grpc-gateway")],
)
def test_a_missing_gateway_is_not_an_expired_lease(tmp_path, has_gateway, error, text):
    require_real_processes()

    async def main():
        cluster = await Netns().open(("n1",), tmp_path)
        client = HttpClient(cluster, "n1", 2379)

        async def explain_not_ready(node):
            await client.request("GET", "/version")
            return ""

        try:
            url = f"http://{cluster.address('n1')}:2379"
            config = {
                "listen-client-urls": url,
                "advertise-client-urls": url,
                "enable-grpc-gateway": has_gateway,
            }
            await cluster.write("n1", "etcd.yaml", json.dumps(config).encode())
            await cluster.start("n1", ["etcd", "--config-file=etcd.yaml"], {})
            await await_nodes(cluster, 60, explain_not_ready)
            with pytest.raises(error, match=text):
                await GatewayConnection(client).call("lease/revoke", {"ID": 7})
        finally:
            await client.close()
            await cluster.close()

    asyncio.run(main())
