"""Formats a system file's requests for reports. An outline lacks the parts that usually hold credentials."""

from __future__ import annotations

import json
import os
import re
import shlex
from collections.abc import Mapping, Sequence

from splitbrain.harness.systems import System
from splitbrain.harness.systems.described.actions import Action, Call, Command, Request
from splitbrain.harness.systems.described.system import DescribedSystem
from splitbrain.harness.systems.described.templates import fill_placeholders, fill_words, list_placeholders
from splitbrain.harness.workload_profile import WorkloadProfile, find_profile

_PLAIN_SEGMENT = re.compile(r"[a-z_-]{0,16}|v\d|\{[\w|]+\}")


def outline_requests(system: System, workload: str | WorkloadProfile) -> dict[str, str]:
    """Return a line such as "POST /orders/{id}" for each request that the workload needs, by its name."""
    return {name: ", ".join(map(_outline, some)) for name, some in _select_actions(system, workload).items()}


def format_requests(system: System, workload: str | WorkloadProfile) -> dict[str, list[str]]:
    """Return the whole requests of the workload and its checks. They may have secrets."""
    if not isinstance(system, DescribedSystem):
        return {}
    checks = system.invariant.checks if _resolve(workload).drives_application and system.invariant else {}
    named = {
        **_select_actions(system, workload),
        **{f"the check “{name}”": check.actions for name, check in checks.items()},
    }
    return {name: [*map(_format_with_service, some)] for name, some in named.items() if some}


def _resolve(workload: str | WorkloadProfile) -> WorkloadProfile:
    return find_profile(workload) if isinstance(workload, str) else workload


def _select_actions(system: System, workload: str | WorkloadProfile) -> Mapping[str, Sequence[Action]]:
    if not isinstance(system, DescribedSystem):
        return {}
    if _resolve(workload).drives_application and system.invariant:
        return system.invariant.submissions
    needed = _resolve(workload).requests
    return {name: some for name, some in system.description.requests.items() if name in needed}


def _format_with_service(action: Action) -> str:
    text = format_action(action, {})
    return f"{text} (at {action.service})" if action.service else text


def format_action(action: Action, values: Mapping[str, object]) -> str:
    """Return a whole request, command or call. Texts whose placeholders are all in `values` are filled."""

    def is_known(text: str) -> bool:
        return all(not match[1] and match[2] in values for match in list_placeholders(text))

    def fill(text: str) -> str:
        return action.credentials.hide(fill_placeholders(text, values) if is_known(text) else text)

    if isinstance(action, Command):
        words: list[str] = []
        for word in action.words:
            words += fill_words([word], values) if is_known(word) else [word]
        return shlex.join(map(action.credentials.hide, words))
    if isinstance(action, Call):
        return json.dumps({"f": action.function, **action.arguments}, ensure_ascii=False, default=str)
    assert isinstance(action, Request)
    return f"{action.method} {fill(action.path)} {fill(action.body)}".rstrip()


def _outline(request: Action) -> str:
    if isinstance(request, Command):
        return os.path.basename(request.words[0])
    if isinstance(request, Call):
        return f"{request.function}()"
    assert isinstance(request, Request)
    segments = request.path.partition("?")[0].split("/")
    return f"{request.method} " + "/".join(one if _PLAIN_SEGMENT.fullmatch(one) else "*" for one in segments)
