"""`Evidence.kind`: every built-in checker sets it, and evidence without it still loads."""

import ast
import re
from pathlib import Path

import msgspec
import pytest

from splitbrain.checkers._common.describe import slugify
from splitbrain.harness.verdict import Evidence

ROOT = Path(__file__).parents[2]


def test_every_built_in_checker_sets_a_kind():
    calls = {
        f"{path.relative_to(ROOT)}:{node.lineno}": {one.arg: ast.unparse(one.value) for one in node.keywords}
        for directory in ("checkers", "workloads")
        for path in (ROOT / directory).rglob("*.py")
        for node in ast.walk(ast.parse(path.read_text()))
        if isinstance(node, ast.Call) and ast.unparse(node.func) == "Evidence"
    }
    well_formed = re.compile(r"'[a-z0-9]+(-[a-z0-9]+)*'|describe\.slugify\(.+\)")
    assert calls
    assert [place for place, given in calls.items() if not well_formed.fullmatch(given.get("kind", ""))] == []


@pytest.mark.parametrize(
    ("name", "kind"),
    [("Stale read", "stale-read"), ("Seen, but not there", "seen-but-not-there"), ("G1c", "g1c")],
)
def test_a_kind_is_the_name_in_lower_case_with_hyphens(name, kind):
    assert slugify(name) == kind


@pytest.mark.parametrize(
    ("stored", "kind"),
    [
        (b'{"summary":"x","operations":[1],"details":{"kind":"Lost write"}}', None),
        (b'{"summary":"x","kind":"lost-write","operations":[1]}', "lost-write"),
    ],
)
def test_evidence_is_stored_unchanged_with_or_without_a_kind(stored, kind):
    evidence = msgspec.json.decode(stored, type=Evidence)
    assert (evidence.kind, msgspec.json.encode(evidence)) == (kind, stored)
