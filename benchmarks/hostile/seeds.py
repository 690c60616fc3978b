"""Well-formed inputs, from which the fuzzer starts."""

from __future__ import annotations

import json
import random
from collections.abc import Iterator
from types import GenericAlias
from typing import Any

import dns.message
import msgspec
from msgspec import inspect

from splitbrain.impl.config import AgentConfig
from splitbrain.impl.features import COMMANDS, QUERIES, ROUTES, TABLES, snapshot
from splitbrain.impl.gossip import keys, serf_messages, wire
from splitbrain.impl.raft.messages import Message
from splitbrain.impl.server import bootstrap, membership
from splitbrain.impl.server.servers import build_lan_tags

from .mutation import FLOATS, IDS, NAMES, NUMBERS
from .sandbox import NODE_ID

TOKEN = IDS[3]
"""The management token."""
VERSIONS = (1, 5, 2, 2, 5, 4)
ADDRESS = b"\x7f\0\0\2"
_PEER = build_lan_tags(AgentConfig(node_name="n2", node_id=IDS[2], server=True, bootstrap_expect=3))
TAGS = serf_messages.encode_tags(_PEER)
MEMBERS = {"n1": TAGS, "n2": TAGS, "n2.dc2": serf_messages.encode_tags(_PEER | {"dc": "dc2"})}


class Maker:
    """A generator of random values for any type that msgspec can decode."""

    def __init__(self, chance: random.Random) -> None:
        self._chance = chance

    def value(self, kind: inspect.Type, depth: int = 0) -> Any:
        chance = self._chance
        match kind:
            case inspect.StructType():
                fields = [self._field(one, depth) for one in kind.fields]
                if kind.array_like:
                    return [value for _, value in fields]
                tagged = {} if kind.tag_field is None else {kind.tag_field: kind.tag}
                return tagged | dict(one for one in fields if chance.random() < 0.95)
            case inspect.StrType():
                return chance.choice(NAMES)
            case inspect.BytesType():
                return chance.randbytes(chance.choice((0, 1, 20)))
            case inspect.IntType():
                some = [one for one in NUMBERS if kind.ge is None or one >= kind.ge]
                return chance.choice(some)
            case inspect.FloatType():
                return chance.choice(FLOATS)
            case inspect.BoolType():
                return chance.random() < 0.5
            case inspect.LiteralType():
                return chance.choice(kind.values)
            case inspect.EnumType():
                return chance.choice(list(kind.cls)).value
            case inspect.UnionType():
                return self.value(chance.choice(kind.types), depth)
            case inspect.ListType() | inspect.VarTupleType():
                return [self.value(kind.item_type, depth + 1) for _ in range(chance.randrange(3))]
            case inspect.TupleType():
                return [self.value(one, depth + 1) for one in kind.item_types]
            case inspect.DictType():
                return {
                    self.value(kind.key_type): self.value(kind.value_type, depth + 1)
                    for _ in range(chance.randrange(3))
                }
            case inspect.AnyType():
                nested: Any = chance.choice((None, 1, "a"))
                for _ in range(chance.choice((0, 0, 0, 3, 60, 300))):
                    nested = [nested]
                return nested
        return None

    def _field(self, field: inspect.Field, depth: int) -> tuple[str, Any]:
        if self._chance.random() < 0.3 and field.default is not msgspec.NODEFAULT:
            return field.encode_name, msgspec.to_builtins(field.default)
        return field.encode_name, self.value(field.type, depth)


def packets() -> Iterator[bytes]:
    for name, tags in MEMBERS.items():
        messages: list[wire.PacketMessage] = [
            wire.Ping(1, name, ADDRESS, 8301, name),
            wire.IndirectPing(1, ADDRESS, 8301, name, True),
            wire.Ack(1, b"\1" + wire.encode_msgpack({"Vec": [0.1] * 8, "Error": 1.0, "Height": 0.1})),
            wire.Nack(1),
            wire.Alive(1, name, ADDRESS, 8301, tags, VERSIONS),
            wire.Suspect(1, name, "n3"),
            wire.Dead(1, name, "n3"),
        ]
        parts = [wire.encode(message) for message in messages]
        yield from (
            *parts,
            wire.encode_packet(parts[3:], checksum=False),
            wire.encode_packet(parts[:1], checksum=True),
        )
        for kind in range(10):
            yield _serf(kind, LTime=2, Node=name, From=name, ID=1, Prune=False)
    event = wire.encode_msgpack(
        {"ID": IDS[0], "n": "a", "p": b"x", "nf": "n.", "sf": "web", "tf": "a", "v": 1}
    )
    yield _serf(3, LTime=1, Name="consul:event:a", Payload=event, CC=False)
    query = {
        "LTime": 1,
        "ID": 1,
        "Addr": ADDRESS,
        "Port": 8301,
        "Flags": 1,
        "RelayFactor": 1,
        "Timeout": 10**9,
    }
    filters = [
        b"\0" + wire.encode_msgpack(["n1"]),
        b"\1" + wire.encode_msgpack({"Tag": "role", "Expr": "con.*"}),
    ]
    for name in keys.LIST, *keys.CHANGES:
        yield _serf(
            4, **query, Name=name, Filters=filters, Payload=b"\7" + wire.encode_msgpack({"Key": bytes(16)})
        )
    yield _serf(9, DestAddr={"IP": ADDRESS, "Port": 8301}, DestName="n2") + b"\5" + wire.encode_msgpack(query)
    yield b"\x09" + wire.encode_msgpack({"Algo": 0, "Buf": b"\x00\x01\x04\x04"})


def _serf(kind: int, **fields: object) -> bytes:
    return wire.encode(wire.UserMessage(bytes((kind,)) + wire.encode_msgpack(fields)))


def streams() -> Iterator[bytes]:
    events = (serf_messages.EventsAtLamportTime(1, (("consul:event:a", b"\x80"),)), None)
    user = serf_messages.encode_state(serf_messages.SerfPushPullState(1, {"n2": 1}, ("n3",), 1, events, 1))
    for name, tags in MEMBERS.items():
        for state in wire.MemberState:
            node = wire.NodeState(name, ADDRESS, 8301, tags, 1, state, VERSIONS)
            yield wire.encode(wire.PushPull(True, (node,), user))
            yield wire.encode(wire.PushPull(False, (node, node), b""))
    yield from packets()


def calls() -> Iterator[bytes]:
    maker = Maker(random.Random(1))
    for kind in (*COMMANDS, *QUERIES, *bootstrap.REQUESTS, *membership.REQUESTS):
        for options in {}, {"token": TOKEN}, {"consistency": "stale", "min_index": 1, "wait_ns": 1}:
            yield msgspec.msgpack.encode([0, 1, maker.value(inspect.type_info(kind)), options, False])
    yield msgspec.msgpack.encode([1, 1])


def raft() -> Iterator[bytes]:
    maker = Maker(random.Random(1))
    for kind in Message.__args__:
        for term in range(1, 6):
            fields = maker.value(inspect.type_info(kind))
            yield msgspec.msgpack.encode([kind.__name__, IDS[2], NODE_ID, term, *fields[3:]])


def questions() -> Iterator[bytes]:
    names = ("web.service", "a.web.service.dc1", "_web._tcp.service", "n1.node", "web.query", "7f000001.addr")
    for name in (*(f"{name}.consul" for name in names), "consul", "1.0.0.127.in-addr.arpa"):
        for kind in "A", "SRV", "ANY", "PTR", "NS":
            yield dns.message.make_query(name, kind, use_edns=kind == "SRV", id=1).to_wire()


RULES = 'key_prefix "a/" { policy = "read" }\nservice "web" { policy = "write" intentions = "read" } # a'
_SERVICE = {
    "ID": "web",
    "Tags": ["a"],
    "Port": 80,
    "Address": "::1",
    "Meta": {"a": "b"},
    "Weights": {"Passing": 1},
}
_CHECK = {"Node": "a", "CheckID": "c", "Name": "c", "Status": "passing", "ServiceID": "web"}
_NODE = {"Node": "a", "Address": "127.0.0.3", "ID": IDS[0], "TaggedAddresses": {"wan": "a"}}
_GRANTS = {
    "Policies": [{"Name": "web"}],
    "ServiceIdentities": [{"ServiceName": "web"}],
    "NodeIdentities": [{"NodeName": "a", "Datacenter": "dc1"}],
}
WRITES: tuple[tuple[str, object], ...] = (
    ("PUT /v1/kv/web?flags=1&cas=0", "x"),
    ("PUT /v1/catalog/register", _NODE | {"Service": _SERVICE | {"Service": "web"}, "Check": _CHECK}),
    ("PUT /v1/agent/service/register", _SERVICE | {"Name": "web", "Check": {"TTL": "9s", "CheckID": "web"}}),
    ("PUT /v1/session/create", {"Node": "a", "TTL": "10s", "LockDelay": "1s", "NodeChecks": ["c"]}),
    ("POST /v1/query", {"Name": "web", "Service": {"Service": "web", "Tags": ["!b"]}, "DNS": {"TTL": "1s"}}),
    ("PUT /v1/acl/policy", {"Name": "web", "Rules": RULES, "Datacenters": ["dc1"]}),
    ("PUT /v1/acl/role", {"Name": "web", **_GRANTS}),
    ("PUT /v1/acl/token", {"AccessorID": IDS[0], "SecretID": IDS[2], "ExpirationTTL": "1h", **_GRANTS}),
)
"""The requests that populate each new server, so that reads have data to return."""
_OTHER_WRITES: tuple[tuple[str, object], ...] = (
    ("PUT /v1/catalog/deregister", {"Node": "a", "ServiceID": "web", "CheckID": "c"}),
    (
        "PUT /v1/agent/check/register",
        {"Name": "h", "HTTP": "http://a:1/", "Interval": "1s", "Header": {"a": ["b"]}},
    ),
    ("PUT /v1/agent/check/register", {"Name": "t", "TCP": "[::1]:1", "Interval": "1s", "Timeout": "1s"}),
    ("PUT /v1/agent/check/update/web", {"Status": "passing", "Output": "a"}),
    ("PUT /v1/agent/token/agent", {"Token": TOKEN}),
    ("PUT /v1/acl/token", {"Roles": [{"Name": "web"}], "ExpirationTime": "2027-01-15T10:00:00Z"}),
    ("PUT /v1/txn", [{"KV": {"Verb": "cas", "Key": "a", "Value": "eA==", "Index": 0, "Flags": 1}}]),
    ("PUT /v1/txn", [{"Node": {"Verb": "set", "Node": _NODE}}, {"Check": {"Verb": "set", "Check": _CHECK}}]),
    ("PUT /v1/txn", [{"Service": {"Verb": "set", "Node": "a", "Service": _SERVICE | {"Service": "web"}}}]),
    ("PUT /v1/coordinate/update", {"Node": "a", "Coord": {"Vec": [0.1] * 8, "Error": 1.0, "Height": 0.1}}),
    ("PUT /v1/operator/autopilot/configuration", {"LastContactThreshold": "1s", "MinQuorum": 1}),
    ("POST /v1/operator/keyring", {"Key": "A" * 22 + "=="}),
    (
        "POST /v1/query",
        {
            "Name": "t",
            "Template": {"Type": "name_prefix_match", "Regexp": "^t(.*)$"},
            "Service": {"Service": "${match(1)}", "Near": "_agent", "Failover": {"NearestN": 1}},
        },
    ),
)
_READS = (
    "kv/?recurse&index=1&wait=1s",
    "kv/?keys&separator=/&stale",
    "query/tweb/execute?limit=1&near=a",
    "query/tweb/explain",
    "agent/metrics?format=prometheus",
    "catalog/nodes?near=_agent&node-meta=a:b&filter=Node+matches+%22a.%22+or+not+(Meta+is+empty)",
    "health/service/web?passing&tag=a&filter=a+in+Service.Tags+and+Service.Port+!=+1",
)


def request(line: str, body: object = None) -> bytes:
    return f"{line}\n\n{'' if body is None else json.dumps(body)}".encode()


def requests() -> Iterator[bytes]:
    yield from (request(line, body) for line, body in WRITES + _OTHER_WRITES)
    for path in _READS:
        yield request(f"GET /v1/{path}")
        yield request(f"GET /v1/{path}\nX-Consul-Token: {IDS[2]}")
    for path, route in ROUTES.items():
        for method in route.methods:
            for rest in ("web", IDS[0]) if path.endswith("/") else ("",):
                yield request(f"{method} {path}{rest}", None if method == "GET" else {})
    yield b"PUT /v1/kv/a HTTP/1.1\r\nTransfer-Encoding: chunked\r\n\r\n1\r\nx\r\n0\r\n\r\n" * 2


def policies() -> Iterator[bytes]:
    yield RULES.encode()
    yield b'{"key": {"a": {"policy": "list"}}, "acl": "read"}'
    yield b'ports { http = 8500 dns = -1 }\nlist = [1, 2.5e3, "x\\n", <<EOF\ntext\nEOF\n]\na = { b = true }'


def states() -> Iterator[bytes]:
    """Yield the encoded rows of a snapshot, one table at a time."""
    maker = Maker(random.Random(1))
    for table in TABLES:
        if table is not snapshot.PARTS:
            kind = inspect.type_info(GenericAlias(list, table.row))
            yield from (msgspec.msgpack.encode({table.name: maker.value(kind)}) for _ in range(8))
