"""A Maelstrom node that relies on all that Maelstrom gives, or makes the mistake that its argument names."""

import json
import sys
from typing import Any

MISTAKE = sys.argv[1]
me = ""
nodes: list[str] = []
greeted: set[str] = set()
waiting: list[tuple[str, dict[str, Any]]] = []


def send(to: str, **body: Any) -> None:
    print(json.dumps({"src": me, "dest": to, "body": body}), flush=True)


for line in sys.stdin:
    message = json.loads(line)
    sender, body = message["src"], message["body"]
    reply = {"type": f"{body['type']}_ok", "in_reply_to": body.get("msg_id")}
    match body["type"], MISTAKE:
        case "init", _:
            me, nodes = body["node_id"], body["node_ids"]
            if MISTAKE == "counts":
                list(range(len(nodes))).pop(int(me[1:]))
            for node in ["n0"] * (MISTAKE == "n0") + nodes:  # once, at once, and too long for a datagram
                send(node, type="hello", padding="x" * 300_000)
            send(sender, **reply)
        case "hello", _:
            greeted.add(sender)
        case "echo", "type":
            send(sender, **reply | {"type": "echo"})
        case "echo", "field":
            send(sender, **reply)
        case "echo", "in_reply_to":
            send(sender, type="echo_ok", echo=body["echo"])
        case "echo", "line":
            print("x" * 70_000_000, flush=True)
        case "echo", "deep" | "number":
            value = "[" * 100_000 + "]" * 100_000 if MISTAKE == "deep" else "9" * 1_000_000
            print(f'{{"dest": "{sender}", "body": {{"echo": {value}}}}}', flush=True)
        case "echo", "probe" if body["echo"] == "probe":
            send(sender, **reply | {"type": "error", "code": 20})
        case "echo", _:
            if MISTAKE == "stray":
                send(sender, type="echo_ok", echo="unasked")
            waiting.append((sender, reply | {"echo": body["echo"]}))
    while waiting and greeted == set(nodes):
        client, answer = waiting.pop()
        send(client, **answer)
