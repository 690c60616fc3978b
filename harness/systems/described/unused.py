"""Finds the parts of a system file that had no effect, so that a mistake in them shows in the first test."""

from __future__ import annotations

import shlex
from collections import defaultdict
from collections.abc import Iterator, Sequence, Set
from pathlib import Path

from splitbrain.harness.systems.described.action_reader import read_shared_rules
from splitbrain.harness.systems.described.actions import Action, Request
from splitbrain.harness.systems.described.description import Description
from splitbrain.harness.systems.described.reading import Reader
from splitbrain.harness.systems.described.traffic import Traffic
from splitbrain.harness.workload_profile import iter_profiles


def warn_of_idle_keys(reader: Reader, traffic: Traffic) -> None:
    """Warn of the keys that apply to nothing. All parts of the file must have been read."""
    shared = read_shared_rules(reader)
    has_requests = any(isinstance(action, Request) for action in reader.actions)
    operations = [
        *traffic.requests.values(),
        *(traffic.invariant.submissions.values() if traffic.invariant else ()),
    ]
    sent = [action for actions in operations for action in actions]
    for key in ("fail", "redirect", "logged_out"):
        if not getattr(shared, key):
            continue
        # A `version` or `leader` request is hardly what the key was written for.
        is_used = any(rule.meaning == key for action in sent for rule in action.rules)
        if not has_requests or (sent and not is_used):
            why = "it applies only to a `request`, and no operation has one"
            reader.warn(f"http.{key}", f"{why}; give each `call` or `command` its own `{key}`")
    if shared.headers and not has_requests:
        reader.warn("http.headers", "it applies only to a `request`, and the file has none; remove it")
    is_local = reader.content.keys().isdisjoint({"compose", "manifests"})
    if reader.content.get("tls") and "command" in reader.content and is_local and not has_requests:
        reader.warn("tls", "it applies only to a `request`, and the file has none; set up TLS in the client")
    if "create" in traffic.requests and "cas" not in traffic.requests:
        reader.warn("http.create", "it is used only for a `cas` of a missing key; add http.cas, or remove it")


def describe_untried_actions(description: Description, tried: Set[str]) -> list[str]:
    """Return a sentence for each command that would try further actions. `tried` has the others' places."""
    keys_by_option = defaultdict[str, list[str]](list)
    for key, actions, option in _iter_optional_roles(description, tried):
        if _is_untried(actions, tried):
            keys_by_option[option].append(key)
    file = Path(description.file)
    if file.is_relative_to(Path.cwd()):
        file = file.relative_to(Path.cwd())
    sentences = []
    for option, keys in keys_by_option.items():
        command = shlex.join(["splitbrain", "test", f"--system={file}", option])
        remedy = f"try that with `{command}`" if option else "no workload uses that without further rows"
        sentences.append(f"{', '.join(keys)} of {file.name} never ran; {remedy}.")
    return sentences


def _iter_optional_roles(
    description: Description, tried: Set[str]
) -> Iterator[tuple[str, Sequence[Action], str]]:
    """Yield the roles that a set-up may have skipped, each with its key and the option that runs it."""
    for name, actions in description.maintenance.items():
        yield f"maintenance.{name}", actions, "--nemesis=maintenance"
    if membership := description.membership:
        yield "membership.remove", membership.remove, "--nemesis=membership"
        yield "membership.join", membership.join, "--nemesis=membership"
        yield "membership.hand_over", membership.hand_over, "--nemesis=membership:hand-over"
    rows = description.requests
    for row, actions in rows.items():
        if _is_untried(actions, tried):  # finding a workload imports it
            yield f"http.{row}", actions, _find_workload_option(row, rows.keys())


def _is_untried(actions: Sequence[Action], tried: Set[str]) -> bool:
    return any(action.place not in tried for action in actions)


def _find_workload_option(row: str, rows: Set[str]) -> str:
    """Return the option of the first workload that uses `row` and needs only `rows`, or ""."""
    for name, profile in iter_profiles():
        if row in profile.requests and rows >= set(profile.requests):
            return f"--workload={name}"
    return ""
