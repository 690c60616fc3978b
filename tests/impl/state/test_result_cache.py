"""Answers that are made once."""

from __future__ import annotations

from splitbrain.impl.state.result_cache import ResultCache


def test_an_answer_is_made_anew_for_another_version_or_if_others_were_asked_for_since() -> None:
    remembered, made = ResultCache(2), iter(range(100))

    def ask(question: str, version: int) -> int:
        return remembered.get_or_compute(question, version, lambda: next(made))

    assert [ask("a", 1), ask("a", 1), ask("a", 2), ask("b", 2), ask("a", 2)] == [0, 0, 1, 2, 1]
    assert [ask("c", 1), ask("a", 2), ask("b", 2)] == [3, 1, 4], "the one that was not asked for is forgotten"
    remembered.clear()
    assert ask("b", 2) == 5
