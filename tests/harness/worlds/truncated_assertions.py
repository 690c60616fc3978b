"""A check for every real world: a node's assertions survive truncations, kills and a change of user."""

import asyncio

SCRIPT = 'echo $0 > "$ANTITHESIS_SDK_LOCAL_OUTPUT"; : > "$ANTITHESIS_OUTPUT_DIR/sdk.jsonl"'


async def check_assertions_survive(cluster, user=None):
    ended = asyncio.Queue()
    cluster.on_exit(ended.put_nowait)
    cluster.enable_assertions()
    for word in ("first", "second"):
        await cluster.start("n1", ["sh", "-c", SCRIPT, word], {}, user)
        await ended.get()
        await cluster.kill("n1")
    assert b"".join(await cluster.read_assertion_output("n1")).split() == [b"first", b"second"]
