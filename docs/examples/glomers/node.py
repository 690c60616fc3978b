#!/usr/bin/env python3
"""A node for the Gossip Glomers: echo, unique ids and broadcast, in Maelstrom's protocol.

It sends each message to the other nodes once, so a lost message never arrives. With `--again`, it resends the
message until they acknowledge it."""

import json
import sys
import threading
import time
from typing import Any

AGAIN = "--again" in sys.argv
lock = threading.RLock()
me, numbers = "", iter(range(1, 1 << 62))
others: list[str] = []
known: list[Any] = []  # messages, in the order in which they came
unheard: dict[str, list[Any]] = {}  # by other node: what it has not confirmed


def send(to: str, **body: Any) -> None:
    with lock:
        print(json.dumps({"src": me, "dest": to, "body": body}), flush=True)


def learn(message: Any) -> None:
    if message not in known:
        known.append(message)
        for other in others:
            unheard[other].append(message)
            send(other, type="gossip", message=message)


def tell_again() -> None:
    while True:
        time.sleep(0.3)
        with lock:
            for other, messages in unheard.items():
                for message in messages[:50]:
                    send(other, type="gossip", message=message)


for line in sys.stdin:
    message = json.loads(line)
    sender, body = message["src"], message["body"]
    reply = {"in_reply_to": body.get("msg_id")}
    with lock:
        match body["type"]:
            case "init":
                me = body["node_id"]
                others = [node for node in body["node_ids"] if node != me]
                unheard = {node: [] for node in others}
                if AGAIN:
                    threading.Thread(target=tell_again, daemon=True).start()
                send(sender, type="init_ok", **reply)
            case "echo":
                send(sender, type="echo_ok", echo=body["echo"], **reply)
            case "generate":
                send(sender, type="generate_ok", id=f"{me}-{next(numbers)}", **reply)
            case "topology":
                send(sender, type="topology_ok", **reply)
            case "broadcast":
                learn(body["message"])
                send(sender, type="broadcast_ok", **reply)
            case "read":
                send(sender, type="read_ok", messages=known, **reply)
            case "gossip":
                learn(body["message"])
                send(sender, type="heard", message=body["message"])
            case "heard":
                if body["message"] in unheard[sender]:
                    unheard[sender].remove(body["message"])
            case other:
                send(sender, type="error", code=10, text=f"I know no {other!r}", **reply)
