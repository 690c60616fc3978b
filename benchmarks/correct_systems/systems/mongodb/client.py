"""The client program of MongoDB. It inserts orders, and lists them."""

import functools
import json
import sys
import threading

import pymongo

output = threading.Lock()


@functools.cache
def connect(address):
    client = pymongo.MongoClient(address, journal=True, retryWrites=False, timeoutMS=2000)
    return client.shop.orders


def perform(request):
    match request["f"]:
        case "insert":
            return connect(request["address"]).insert_one({"number": request["operation_id"]}).acknowledged
        case "list":
            return [order["number"] for order in connect(request["address"]).find()]
    raise NotImplementedError(request["f"])


def respond(request):
    try:
        response = {"type": "ok", "value": perform(request)}
    except Exception as error:
        response = {"type": "info", "error": repr(error)}  # it may have taken effect
    with output:
        print(json.dumps({"id": request["id"], **response}), flush=True)


print(json.dumps({"functions": ["insert", "list"]}), flush=True)
for line in sys.stdin:
    threading.Thread(target=respond, args=[json.loads(line)], daemon=True).start()
