"""A client program for a Valkey cluster. It follows one redirect, and never sends a command again."""

import asyncio
import json
import sys
from functools import cache

from valkey.asyncio import Valkey
from valkey.asyncio.retry import Retry
from valkey.backoff import NoBackoff
from valkey.exceptions import ResponseError, ValkeyError

WITHOUT_EFFECT = ("MOVED", "CLUSTERDOWN")


@cache
def connect(address):
    return Valkey(host=address, socket_timeout=5, retry=Retry(NoBackoff(), 0))


async def send(address, *command):
    try:
        return await connect(address).execute_command(*command)
    except ResponseError as error:
        if not str(error).startswith("MOVED"):
            raise
        owner = str(error).split()[2].partition(":")[0]
        return await connect(owner).execute_command(*command)


async def perform(request):
    if request["f"] == "read":
        stored = await send(request["address"], "GET", request["key"])
        return {"type": "ok", "value": None if stored is None else json.loads(stored)}
    if request["f"] == "write":
        await send(request["address"], "SET", request["key"], json.dumps(request["value"]))
        return {"type": "ok"}
    return {"type": "info", "error": "no such function"}


async def respond(request):
    try:
        response = await perform(request)
    except (ValkeyError, OSError) as error:
        response = {"type": "fail" if str(error).startswith(WITHOUT_EFFECT) else "info", "error": str(error)}
    print(json.dumps({"id": request["id"], **response}), flush=True)


async def main():
    print(json.dumps({"functions": ["read", "write"]}), flush=True)
    async with asyncio.TaskGroup() as group:
        while line := await asyncio.to_thread(sys.stdin.readline):
            group.create_task(respond(json.loads(line)))


asyncio.run(main())
