"""/v1/session/ and locks on keys, as Consul answers them."""

from __future__ import annotations

import json
from typing import Any

import pytest


@pytest.fixture
def node(api: Any) -> Any:
    """The agent's own, alive."""
    health(api, "passing")
    return api


def health(api: Any, status: str) -> None:
    check = {"CheckID": "serfHealth", "Name": "Serf Health Status", "Status": status}
    put(api, "/v1/catalog/register", {"Node": "n1", "Address": "10.0.0.1", "Check": check})


def put(api: Any, path: str, content: Any = None) -> Any:
    answer = api("PUT", path, b"" if content is None else json.dumps(content).encode())
    assert answer.status == 200, answer.body
    return json.loads(answer.body)


def get(api: Any, path: str) -> Any:
    answer = api("GET", path)
    return json.loads(answer.body) if answer.body else None


def create(api: Any, **content: Any) -> str:
    id_ = put(api, "/v1/session/create", {"LockDelay": "0s", **content})["ID"]
    assert isinstance(id_, str)
    return id_


def test_a_session_is_of_the_agents_node_and_rests_on_its_health(node: Any) -> None:
    id_ = put(node, "/v1/session/create")["ID"]
    (session,) = get(node, f"/v1/session/info/{id_}")
    assert (session["Node"], session["NodeChecks"], session["LockDelay"]) == (
        "n1",
        ["serfHealth"],
        15 * 10**9,
    )
    assert get(node, "/v1/session/list") == get(node, "/v1/session/node/N1") == [session]
    assert put(node, f"/v1/session/renew/{id_}") == [session]
    assert put(node, f"/v1/session/destroy/{id_}") is True
    assert get(node, f"/v1/session/info/{id_}") == []
    assert node("PUT", f"/v1/session/renew/{id_}").status == 404


def test_a_key_is_locked_by_one_session_at_a_time(node: Any) -> None:
    one, another = create(node), create(node)
    assert put(node, f"/v1/kv/lock?acquire={one}", 1) is True
    assert put(node, f"/v1/kv/lock?acquire={another}", 2) is False
    assert put(node, f"/v1/kv/lock?acquire={one}", 1) is True, "who has it, has it"
    (pair,) = get(node, "/v1/kv/lock")
    assert (pair["Session"], pair["LockIndex"]) == (one, 1)
    assert put(node, f"/v1/kv/lock?release={another}", 2) is False
    assert put(node, f"/v1/kv/lock?release={one}", 3) is True
    assert put(node, f"/v1/kv/lock?acquire={another}", 2) is True
    assert get(node, "/v1/kv/lock")[0]["LockIndex"] == 2


@pytest.mark.parametrize("behavior", ["release", "delete"])
def test_who_ends_holds_nothing(node: Any, behavior: str) -> None:
    id_ = create(node, Behavior=behavior)
    put(node, f"/v1/kv/lock?acquire={id_}", 1)
    health(node, "critical")
    assert get(node, "/v1/session/list") == []
    (pair,) = get(node, "/v1/kv/lock") or [None]
    assert (pair is None) == (behavior == "delete")
    assert pair is None or "Session" not in pair


def test_a_key_of_an_ended_session_is_not_locked_at_once(node: Any) -> None:
    id_, next_ = create(node, LockDelay="5s"), create(node)
    put(node, f"/v1/kv/lock?acquire={id_}", 1)
    put(node, f"/v1/session/destroy/{id_}")
    assert put(node, f"/v1/kv/lock?acquire={next_}", 1) is False
    verb = [{"KV": {"Verb": "lock", "Key": "lock", "Session": next_}}]
    answer = node("PUT", "/v1/txn", json.dumps(verb).encode())
    assert json.loads(answer.body)["Errors"][0]["What"] == 'key "lock" is still in its lock delay'


def test_a_lock_in_a_transaction_fences_what_is_written_with_it(node: Any) -> None:
    id_, another = create(node), create(node)
    locked = [{"KV": {"Verb": "lock", "Key": "a", "Session": id_}}, {"KV": {"Verb": "set", "Key": "b"}}]
    assert len(put(node, "/v1/txn", locked)["Results"]) == 2
    fenced = [
        {"KV": {"Verb": "check-session", "Key": "a", "Session": another}},
        {"KV": {"Verb": "delete", "Key": "b"}},
    ]
    assert node("PUT", "/v1/txn", json.dumps(fenced).encode()).status == 409
    assert get(node, "/v1/kv/b")
    put(node, "/v1/txn", [{"KV": {"Verb": "unlock", "Key": "a", "Session": id_}}])
    assert put(node, f"/v1/kv/a?acquire={another}", 1) is True


def test_a_removed_key_is_nobodys(node: Any) -> None:
    id_ = create(node)
    for key in ("a", "b/c"):
        put(node, f"/v1/kv/{key}?acquire={id_}", 1)
    node("DELETE", "/v1/kv/a")
    node("DELETE", "/v1/kv/b/?recurse")
    put(node, "/v1/kv/a", 2)
    put(node, f"/v1/session/destroy/{id_}")
    assert get(node, "/v1/kv/a")[0]["LockIndex"] == 0


@pytest.mark.parametrize(
    ("content", "status", "text"),
    [
        ({"Node": "nobody"}, 500, "Missing node registration"),
        ({"NodeChecks": ["none"]}, 500, "Missing check 'none' registration"),
        ({"Behavior": "keep"}, 500, "Invalid Behavior setting 'keep'"),
        ({"TTL": "5s"}, 500, "Invalid Session TTL '5000000000': the allowed range is [10s=24h0m0s]"),
        ({"TTL": "soon"}, 500, "Session TTL 'soon' invalid"),
        ({"LockDelay": "soon"}, 400, "Request decode failed"),
        ({"Lock": 1}, 400, "Request decode failed"),
    ],
)
def test_a_mistake_is_told(node: Any, content: Any, status: int, text: str) -> None:
    answer = node("PUT", "/v1/session/create", json.dumps(content).encode())
    assert (answer.status, text in answer.body.decode()) == (status, True), answer.body
    assert get(node, "/v1/session/list") == []


def test_a_lock_needs_a_session_that_there_is(node: Any) -> None:
    answer = node("PUT", "/v1/kv/a?acquire=nobody", b"")
    assert (answer.status, answer.body) == (500, b'raft apply failed: invalid session "nobody"')
