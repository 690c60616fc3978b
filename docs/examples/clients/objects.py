"""A client program for the workload `lifecycle`, which keeps each object in a Redis hash."""

import json
import sys
import threading
from typing import Any

import redis
from redis.backoff import NoBackoff
from redis.retry import Retry

output_lock = threading.Lock()


def perform(server: Any, message: dict[str, Any]) -> dict[str, int] | None:
    if message["f"] == "read_object":
        return {item.decode(): int(value) for item, value in server.hgetall(message["name"]).items()}
    if message["f"] != "change_object":
        raise ValueError("unknown function")
    arguments = {"HSET": [message["item"], message["value"]], "HDEL": [message["item"]]}
    server.execute_command(message["request"], message["name"], *arguments.get(message["request"], []))
    return None


def answer(message: dict[str, Any]) -> None:
    try:
        with redis.Redis(message["address"], socket_timeout=5, retry=Retry(NoBackoff(), 0)) as server:
            response = {"type": "ok", "value": perform(server, message)}
    except (redis.RedisError, ValueError) as error:
        response = {"type": "info", "error": str(error)}
    with output_lock:
        print(json.dumps({"id": message["id"], **response}), flush=True)


if __name__ == "__main__":
    print(json.dumps({"functions": ["change_object", "read_object"]}), flush=True)
    for line in sys.stdin:
        threading.Thread(target=answer, args=[json.loads(line)], daemon=True).start()
