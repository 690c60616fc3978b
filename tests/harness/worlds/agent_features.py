"""Uses the features of proconsul whose libraries it imports only on first use."""

import base64

CLIENT = r"""
import json, socket, time, urllib.parse, urllib.request

query = urllib.parse.urlencode({"filter": 'Node matches "^on.$"'})
deadline, nodes = time.monotonic() + 30, []
while not nodes:
    try:
        nodes = json.load(urllib.request.urlopen(f"http://127.0.0.1:8500/v1/catalog/nodes?{query}"))
    except OSError:
        if time.monotonic() > deadline:
            raise
    assert nodes or time.monotonic() < deadline
    time.sleep(0.1)
dns = socket.socket(type=socket.SOCK_DGRAM)
dns.settimeout(20)
dns.sendto(b"id\1\0\0\1" + bytes(6) + b"\3one\4node\6consul\0\0\1\0\1", ("127.0.0.1", 8600))
print(nodes[0]["Node"], socket.inet_aton("127.0.0.1") in dns.recv(512))
"""


async def check_encryption_dns_and_filters(cluster):
    key = base64.b64encode(bytes(32)).decode()
    agent = ["-m", "splitbrain.impl", "agent", "-dev", "-node=one", "-bind=127.0.0.1", f"-encrypt={key}"]
    await cluster.start("n1", [*cluster.get_python_command("n1"), *agent], {})
    done = await cluster.run("n1", [*cluster.get_python_command("n1"), "-S", "-c", CLIENT], timeout=60)
    assert done.stdout == b"one True\n", (
        cluster.get_log_path("n1").read_text()[-2000:] + done.stderr.decode()[-300:]
    )
