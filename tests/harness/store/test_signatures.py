"""By which words a failure of last month is known again."""

from __future__ import annotations

from typing import Any

import pytest

from splitbrain.harness.store import Outcome, ProblemRecord, Results
from splitbrain.harness.store.failures import strip_run_specific_details
from splitbrain.harness.store.signatures import (
    format_label,
    list_failure_signatures,
    list_keys,
    list_symptom_keys,
)
from splitbrain.harness.store.upgrade.messages import derive_problem_fields
from splitbrain.harness.verdict import Evidence, Verdict


def results(outcome: Outcome, *verdicts: Verdict, problem: tuple[str, str] | None = None) -> Results:
    problems = (
        [ProblemRecord(kind=problem[0], message=problem[1], **derive_problem_fields(*problem))]
        if problem
        else []
    )
    return Results(
        outcome=outcome,
        summary="",
        verdicts=list(verdicts),
        problems=problems,
        operations=1,
        counts={},
        seconds=1,
    )


def invalid(checker: str, *kinds: str, **more: Any) -> Verdict:
    evidence = [Evidence(summary="", details={"kind": kind}) for kind in kinds]
    return Verdict(checker=checker, valid="invalid", summary="", evidence=evidence, **more)


def test_the_same_bug_has_one_name_whichever_checker_saw_it() -> None:
    by_set = list_failure_signatures(results("invalid", invalid("set-full", "lost")))
    by_register = list_failure_signatures(results("invalid", invalid("linearizable", "Lost write")))
    assert by_set == by_register == ["Acknowledged writes were lost"]


def test_what_explains_the_others_comes_first() -> None:
    both = results("invalid", invalid("linearizable", "Stale read", "Lost update"), invalid("replicas"))
    assert list_keys(both) == ["diverged", "lost-update", "stale-read"]


def test_a_promise_that_was_seen_broken_on_the_way_is_the_one_that_a_checker_finds_later() -> None:
    seen = results("invalid", problem=("violation", "event 12: Stale read on key r3, as the last one says"))
    assert list_failure_signatures(seen) == list_failure_signatures(
        results("invalid", invalid("linearizable", "Stale read"))
    )


def test_a_crash_is_known_by_its_last_words_without_node_path_and_number() -> None:
    def crashed(node: str, number: int) -> list[str]:
        log = f"(log: /tmp/{number}/{node}/log)   {node}| panic: index {number} out of range"
        return list_failure_signatures(
            results("crashed", problem=("crash", f"{node} ended on its own: exit status 2 {log}"))
        )

    assert crashed("n1", 17) == crashed("n4", 3)
    assert "panic: index … out of range" in crashed("n1", 17)[0]


def test_the_general_name_of_a_broken_promise_is_for_what_has_no_other() -> None:
    """A register that is searched has "no order": beside stale reads that is the same bug."""
    assert list_failure_signatures(results("invalid", invalid("linearizable", "Stale read", "no order"))) == [
        "Stale reads"
    ]
    assert list_failure_signatures(results("invalid", invalid("linearizable", "no order"))) == [
        "Not linearizable"
    ]


def test_a_doubt_is_told_only_where_nothing_is_known_to_have_failed() -> None:
    doubt = Verdict(checker="faults", valid="unknown", summary="no partition hit anything")
    assert list_failure_signatures(results("unknown", doubt)) == ["faults: no partition hit anything"]
    assert list_failure_signatures(results("invalid", doubt, invalid("replicas"))) == [
        "Replicas have diverged"
    ]
    assert list_failure_signatures(results("valid")) == []


@pytest.mark.parametrize(
    ("one", "other"),
    [
        ("n1, n3 did not answer in 3.2 s", "n2 did not answer in 10 s"),
        ("/tmp/a/store/x: no space", "/var/x: no space"),
        ("commit 0badcafe99 is gone", "commit deadbeef01 is gone"),
    ],
)
def test_what_differs_from_run_to_run_is_no_part_of_a_name(one: str, other: str) -> None:
    assert strip_run_specific_details(one) == strip_run_specific_details(other)


@pytest.mark.parametrize("nodes", [("etcd1", "etcd2"), ("east", "west"), ("api-1", "api-2"), ("a", "b")])
def test_a_crash_has_one_name_whatever_the_nodes_are_called(nodes: tuple[str, str]) -> None:
    def crashed(node: str) -> list[str]:
        log = f"(log: /x/log)   {node}| panic: {node} cannot open /data/{node}/wal"
        return list_failure_signatures(
            results("crashed", problem=("crash", f"{node} ended on its own: exit status 2 {log}"))
        )

    one, other = nodes
    assert crashed(one) == crashed(other)
    lines = f"{one} lost {other}", f"{other} lost {one}"
    assert len({strip_run_specific_details(line, nodes) for line in lines}) == 1


def test_the_names_in_hunts_scenarios_scripts_and_reports_are_views_of_one_signature() -> None:
    failed = results("invalid", invalid("linearizable", "Stale read"), invalid("set-full", "lost"))
    assert list_keys(failed) == list_symptom_keys(failed) == ["lost-write", "stale-read"]
    assert format_label(failed) == "invalid: linearizable"
    assert (list_keys(results("valid")), format_label(results("valid"))) == ([], None)
