"""/v1/txn as Consul answers it: bodies, codes and texts."""

from __future__ import annotations

import asyncio
import base64
import json
from typing import Any

import pytest

from splitbrain.impl.features.txn import Operation, ReadOnlyTransaction, Transaction
from splitbrain.impl.requests import Options


def txn(api: Any, *operations: dict[str, Any], query: str = "") -> Any:
    return api("PUT", f"/v1/txn{query}", json.dumps([{"KV": operation} for operation in operations]).encode())


def encoded(value: bytes) -> str:
    return base64.b64encode(value).decode()


def test_results_are_pairs_with_values_only_where_they_were_asked_for(api: Any) -> None:
    answer = txn(
        api,
        {"Verb": "set", "Key": "a", "Value": encoded(b"hello"), "Flags": 42},
        {"Verb": "get", "Key": "a"},
        {"Verb": "delete", "Key": "b"},
    )
    assert (answer.status, answer.headers["content-type"]) == (200, "application/json")
    pair = {"LockIndex": 0, "Key": "a", "Flags": 42, "CreateIndex": 1, "ModifyIndex": 1}
    assert json.loads(answer.body) == {
        "Results": [{"KV": {**pair, "Value": None}}, {"KV": {**pair, "Value": encoded(b"hello")}}],
        "Errors": None,
    }


def test_a_conflict_is_409_with_every_failure_and_its_number(api: Any) -> None:
    answer = txn(
        api,
        {"Verb": "check-not-exists", "Key": "a"},
        {"Verb": "cas", "Key": "a", "Index": 7},
        {"Verb": "get", "Key": "a"},
    )
    assert (answer.status, answer.headers["content-type"]) == (409, "application/json")
    assert json.loads(answer.body) == {
        "Results": None,
        "Errors": [
            {"OpIndex": 1, "What": 'key "a" is not set: the index is stale'},
            {"OpIndex": 2, "What": 'key "a" doesn\'t exist'},
        ],
    }


def test_what_only_reads_is_a_query_with_a_querys_consistency_and_does_not_wait(api: Any) -> None:
    answer = txn(api, {"Verb": "get-or-empty", "Key": "a"}, query="?stale&index=7&wait=1s")
    options = Options(consistency="stale", wait_ns=1_000_000_000)
    assert api.agent.requests == [ReadOnlyTransaction((Operation("get-or-empty", "a"),))]
    assert api.agent.options == options
    assert json.loads(answer.body)["Results"][0]["KV"]["ModifyIndex"] == 0
    assert (answer.headers["x-consul-knownleader"], answer.headers["x-consul-lastcontact"]) == ("true", "7")
    assert "x-consul-index" not in answer.headers
    assert txn(api, {"Verb": "get", "Key": "a"}).status == 409


def test_one_change_takes_the_whole_transaction_through_the_log(api: Any) -> None:
    txn(api, {"Verb": "get-tree", "Key": "a"}, {"Verb": "delete-tree", "Key": ""}, query="?dc=dc2")
    (request,) = api.agent.requests
    assert api.agent.options.datacenter == "dc2"
    assert request == Transaction((Operation("get-tree", "a"), Operation("delete-tree", "")))


def test_nothing_at_all_is_done_at_once(api: Any) -> None:
    answer = api("PUT", "/v1/txn", b"[]")
    said = json.loads(answer.body)
    assert (answer.status, said["Results"], said["Errors"]) == (200, [], None)


def test_names_come_in_any_case_and_what_names_nothing_is_left_out(api: Any) -> None:
    body = b'[{}, {"kv": {"verb": "get", "KEY": "a", "Namespace": "x"}, "Node": null}]'
    answer = api("PUT", "/v1/txn", body)
    assert json.loads(answer.body)["Errors"] == [{"OpIndex": 0, "What": 'key "a" doesn\'t exist'}]


def test_keys_are_missed_before_anything_is_asked(api: Any) -> None:
    answer = txn(api, {"Verb": "set", "Key": "a"}, {"Verb": "get-tree"}, {"Verb": "delete-tree"})
    assert answer.status == 409
    assert json.loads(answer.body)["Errors"] == [{"OpIndex": 1, "What": "Must provide key"}]
    assert api.agent.requests == []


ONE = b'{"KV":{"Verb":"get","Key":"a"}}'


@pytest.mark.parametrize(
    ("body", "status", "text"),
    [
        (b"", 400, "cannot read the transaction: "),
        (b"{}", 400, "cannot read the transaction: "),
        (b"[" * 5000, 400, "cannot read the transaction: "),
        (b'[{"KV":{"Verb":"set","Key":"a","Value":"?"}}]', 400, "cannot read the transaction: "),
        (b'[{"KV":{"Verb":"cas","Key":"a","Index":-1}}]', 400, "cannot read the transaction: "),
        (
            b'[{"KV":{"Verb":"set","Key":"a","Flags":18446744073709551616}}]',
            400,
            "cannot read the transaction: ",
        ),
        (
            b'[{"KV":{"Verb":"cas","Key":"a","Index":18446744073709551616}}]',
            400,
            "cannot read the transaction: ",
        ),
        (b'[{"Service":{"Verb":"set"}}]', 409, "Must provide Service.Service"),
        (
            b'[{"KV":{"Verb":"set","Key":"a","Value":"' + base64.b64encode(bytes(101)) + b'"}}]',
            413,
            'the value of "a" is too large: it has 101 bytes, and may have 100',
        ),
        (
            b"[" + b",".join([ONE] * 129) + b"]",
            413,
            "too many operations: 129, and a transaction may have 128",
        ),
        (b" " * 20_001, 413, "the transaction is too large: limits.txn_max_req_len allows 20000 bytes"),
    ],
)
def test_what_cannot_be_done_is_refused_with_a_reason_and_changes_nothing(
    api: Any, body: bytes, status: int, text: str
) -> None:
    answer = api("PUT", "/v1/txn", body)
    assert (answer.status, text in answer.body.decode()) == (status, True), answer.body
    assert api.agent.requests == []


def test_as_many_operations_as_are_allowed_are_done(api: Any) -> None:
    assert txn(api, *({"Verb": "set", "Key": f"{number}"} for number in range(128))).status == 200
    assert api("GET", "/v1/txn").status == 405


def test_what_the_cluster_cannot_answer_is_500(api: Any) -> None:
    api.agent.failure = "No cluster leader"
    answer = asyncio.run(api.ask("PUT", "/v1/txn", b"[" + ONE + b"]"))
    assert (answer.status, answer.body) == (500, b"No cluster leader")


def on_catalog(api: Any, *operations: tuple[str, dict[str, Any]]) -> Any:
    answer = api("PUT", "/v1/txn", json.dumps([{kind: given} for kind, given in operations]).encode())
    return answer.status, json.loads(answer.body)


NODE = {"Node": "n1", "Address": "10.0.0.1", "Meta": {"Rack": "7"}}
WEB = {"Verb": "set", "Node": "n1", "Service": {"ID": "web1", "Service": "web", "Port": 80}}
CHECK = {"Node": "n1", "CheckID": "alive", "ServiceID": "web1", "Status": "passing"}


def test_nodes_services_and_checks_change_with_keys_all_or_none(api: Any) -> None:
    status, done = on_catalog(
        api,
        ("Node", {"Verb": "set", "Node": NODE}),
        ("KV", {"Verb": "set", "Key": "a"}),
        ("Service", WEB),
        ("Check", {"Verb": "set", "Check": CHECK}),
    )
    assert (status, [kind for result in done["Results"] for kind in result]) == (
        200,
        ["Node", "KV", "Service", "Check"],
    )
    assert done["Results"][0]["Node"]["Meta"] == {"Rack": "7"}
    assert done["Results"][3]["Check"]["ServiceName"] == "web"
    status, failed = on_catalog(
        api,
        ("Service", {"Verb": "delete", "Node": "n1", "Service": {"ID": "web1", "Service": "web"}}),
        ("Node", {"Verb": "get", "Node": {"Node": "n2"}}),
    )
    assert (status, failed["Errors"]) == (409, [{"OpIndex": 1, "What": 'node "n2" doesn\'t exist'}])
    found = {"Verb": "get", "Node": "n1", "Service": {"ID": "web1"}}
    assert on_catalog(api, ("Service", found))[0] == 200


def test_a_row_of_the_catalog_is_compared_and_set_by_its_index(api: Any) -> None:
    on_catalog(api, ("Node", {"Verb": "set", "Node": NODE}))
    old, new = {**NODE, "ModifyIndex": 7}, {**NODE, "ModifyIndex": 1, "Address": "10.0.0.2"}
    for verb, what in (("cas", "set"), ("delete-cas", "deleted")):
        status, failed = on_catalog(api, ("Node", {"Verb": verb, "Node": old}))
        assert (status, failed["Errors"][0]["What"]) == (409, f'node "n1" is not {what}: the index is stale')
    assert on_catalog(api, ("Node", {"Verb": "cas", "Node": new}))[0] == 200
    assert on_catalog(api, ("Node", {"Verb": "delete-cas", "Node": {**new, "ModifyIndex": 4}}))[0] == 200


@pytest.mark.parametrize(
    ("kind", "given", "what"),
    [
        ("Node", {"Verb": "set", "Node": {}}, "Must provide node"),
        (
            "Node",
            {"Verb": "set", "Node": {"Node": "n1", "ID": "7"}},
            "Bad node ID: a UUID needs 36 characters",
        ),
        ("Node", {"Verb": "explode", "Node": NODE}, 'unknown Node verb "explode"'),
        ("Service", WEB, "Missing node registration"),
        (
            "Check",
            {"Verb": "cas", "Check": {**CHECK, "ModifyIndex": 3}},
            'check "alive" on node "n1" is not set',
        ),
    ],
)
def test_what_cannot_be_done_to_the_catalog_is_told(
    api: Any, kind: str, given: dict[str, Any], what: str
) -> None:
    status, failed = on_catalog(api, ("KV", {"Verb": "set", "Key": "a"}), (kind, given))
    assert (status, failed["Errors"][0]["OpIndex"]) == (409, 1)
    assert what in failed["Errors"][0]["What"]
    assert txn(api, {"Verb": "get", "Key": "a"}).status == 409, "nothing has happened"


def test_a_node_is_read_by_its_id_and_changed_by_its_name(api: Any) -> None:
    ids = [f"00000000-0000-4000-8000-00000000000{number}" for number in (1, 2)]
    for name, id_ in zip(("a", "b"), ids, strict=True):
        on_catalog(api, ("Node", {"Verb": "set", "Node": {"Node": name, "ID": id_, "Address": "10.0.0.1"}}))
    other = {"Verb": "delete-cas", "Node": {"Node": "b", "ID": ids[0], "ModifyIndex": 1}}
    assert on_catalog(api, ("Node", other))[0] == 409
    status, found = on_catalog(api, ("Node", {"Verb": "get", "Node": {"ID": ids[1]}}))
    assert (status, found["Results"][0]["Node"]["Node"]) == (200, "b")


def test_numbers_that_no_server_has_are_a_mistake(api: Any) -> None:
    service = {"Verb": "set", "Node": "n1", "Service": {"Service": "web", "Port": 2**70}}
    answer = api("PUT", "/v1/txn", json.dumps([{"Service": service}]).encode())
    assert (answer.status, answer.body[:28]) == (400, b"cannot read the transaction:")
