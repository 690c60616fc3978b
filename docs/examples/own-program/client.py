import functools
import json
import sys
import threading

import redis
from redis.backoff import NoBackoff
from redis.retry import Retry

output = threading.Lock()


@functools.cache
def connect(address):
    return redis.RedisCluster(address, socket_timeout=2, retry=Retry(NoBackoff(), 0))


def perform(request):
    match request["f"]:
        case "read":
            return json.loads(connect(request["address"]).get(request["key"]) or "null")
        case "write":
            return connect(request["address"]).set(request["key"], json.dumps(request["value"]))
    raise NotImplementedError(request["f"])


def respond(request):
    try:
        response = {"type": "ok", "value": perform(request)}
    except Exception as error:
        response = {"type": "info", "error": repr(error)}  # it may have taken effect
    with output:
        print(json.dumps({"id": request["id"], **response}), flush=True)


print(json.dumps({"functions": ["read", "write"]}), flush=True)
for line in sys.stdin:
    threading.Thread(target=respond, args=[json.loads(line)], daemon=True).start()
