"""`?filter=` chooses as Consul's expressions do, and a mistake in one is told."""

from __future__ import annotations

import json
from typing import Any
from urllib.parse import quote

import pytest

from splitbrain.impl.http.filter import compile_expression
from splitbrain.impl.http.response import HttpError

SHOWN = {
    "Node": {"Node": "n1", "Meta": {"rack": "7", "a b": "x"}},
    "Service": {"Service": "web", "Port": 80, "Tags": ["v1", "canary"], "Meta": None, "On": False},
}


@pytest.mark.parametrize(
    ("expression", "chosen"),
    [
        ("Service.Port == 80", True),
        ('Service.Service != "web"', False),
        ("Service.Service==web and Node.Node == n1", True),
        ('"canary" in Service.Tags', True),
        ("canary not in Service.Tags", False),
        ("Service.Tags contains v2", False),
        ("Service.Tags not contains v2", True),
        ("Node.Meta.rack == 7 and Node.Meta.row is empty", True),
        ('Node.Meta["a b"] == `x`', True),
        ("Service.Meta.any is not empty", False),
        ("rack in Node.Meta", True),
        ("Service.On == false", True),
        ("not (Service.Port == 80 or Service.Port == 81)", False),
        ("Service.Port == 81 or Service.Port == 80 and Node.Node == n2", False),
    ],
)
def test_an_expression_chooses(expression: str, chosen: bool) -> None:
    assert compile_expression(expression)(SHOWN) is chosen


@pytest.mark.parametrize(
    "expression",
    [
        "",
        "Node",
        "Node ==",
        "== 3",
        "(a == b",
        "a == b)",
        "a b",
        "Node.Nde == x",
        "a matches `(`",
        'a["b',
        "not " * 99,
    ],
)
def test_a_mistake_is_told(expression: str) -> None:
    with pytest.raises(HttpError, match="invalid filter") as told:
        compile_expression(expression)(SHOWN)
    assert told.value.status == 400


def test_lists_are_filtered_by_what_they_show(api: Any) -> None:
    for name, port in (("n1", 80), ("n2", 81)):
        content = {"Node": name, "Address": "10.0.0.1", "Service": {"Service": "web", "Port": port}}
        api("PUT", "/v1/catalog/register", json.dumps(content).encode())

    def ask(path: str, expression: str) -> Any:
        answer = api("GET", f"{path}?filter={quote(expression)}")
        assert answer.status == 200, answer.body
        return json.loads(answer.body)

    assert [one["Node"] for one in ask("/v1/catalog/service/web", "ServicePort == 81")] == ["n2"]
    assert [one["Node"]["Node"] for one in ask("/v1/health/service/web", "Service.Port == 80")] == ["n1"]
    assert [one["Node"] for one in ask("/v1/catalog/nodes", "Node != n1")] == ["n2"]
