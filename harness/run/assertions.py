"""Collects the assertions that nodes and clients have made with an Antithesis SDK (`--assertions`).

An SDK writes one JSON line when it registers an assertion, when the assertion first holds, and when it first
fails. It writes at once, so the lines survive a kill. They have no times.
"""

from __future__ import annotations

import re
from collections.abc import Mapping, Sequence
from typing import Any, Protocol, runtime_checkable

import msgspec

from splitbrain.harness.worlds import Cluster, ClusterWithAssertions, SetupError

_OWN_OF_GO_SDK = "Go application under test compiled with CGO enabled"
"""The SDK fails this assertion of its own in every program that was built without cgo."""
_DETAILS_MAX = 1000
_SIGN_OF_FAILURE = re.compile(rb'"condition"\s*:\s*false|"Unreachable"')


@runtime_checkable
class _ClusterWithOtherSources(Protocol):
    async def read_other_assertion_output(self) -> Mapping[str, Sequence[bytes]]: ...


class _Assertion(msgspec.Struct):
    message: str
    assert_type: str
    display_type: str = ""
    hit: bool = True
    must_hit: bool = True
    condition: bool = False
    location: dict[str, Any] | None = None
    details: Any = None

    @property
    def has_failed(self) -> bool:
        is_unreachable = self.assert_type == "reachability" and not self.must_hit
        return self.hit and (is_unreachable or (self.assert_type == "always" and not self.condition))

    @property
    def has_held(self) -> bool:
        return self.hit and not self.has_failed and (self.condition or self.assert_type == "reachability")


class _Line(msgspec.Struct):
    antithesis_assert: _Assertion | None = None
    splitbrain_possible_loss: bool = False


def enable_assertions(cluster: Cluster) -> None:
    """Make the cluster collect assertions. Raises SetupError."""
    if not isinstance(cluster, ClusterWithAssertions):
        raise SetupError("--assertions: this world has no real processes that could write them")
    cluster.enable_assertions()


async def collect_assertions(cluster: Cluster) -> dict[str, Any]:
    """Read the SDKs' output, and return the value that `checkers.assertions` describes."""
    assert isinstance(cluster, ClusterWithAssertions)
    found: dict[tuple[str, str], dict[str, Any]] = {}
    outputs = [(node, await cluster.read_assertion_output(node)) for node in cluster.nodes]
    if isinstance(cluster, _ClusterWithOtherSources):
        outputs += (await cluster.read_other_assertion_output()).items()
    unreadable, incomplete = 0, set()
    for source, contents in outputs:
        for text in (one for content in contents for one in content.splitlines(keepends=True) if one.strip()):
            try:
                line = msgspec.json.decode(text, type=_Line)
            except (msgspec.DecodeError, UnicodeDecodeError, RecursionError):
                # A line without an end is still being written, or its process was killed.
                unreadable += text.endswith(b"\n") or _SIGN_OF_FAILURE.search(text) is not None
                continue
            if line.splitbrain_possible_loss:
                incomplete.add(source)
            if (assertion := line.antithesis_assert) is not None and assertion.message != _OWN_OF_GO_SDK:
                _add_assertion(found, assertion, source)
    return {"assertions": list(found.values()), "unreadable": unreadable, "incomplete": sorted(incomplete)}


def _add_assertion(found: dict[tuple[str, str], dict[str, Any]], assertion: _Assertion, node: str) -> None:
    location = assertion.location or {}
    entry = found.setdefault(
        (assertion.message, assertion.assert_type),
        {
            "message": assertion.message,
            "type": assertion.display_type or assertion.assert_type,
            "place": f"{location['file']}:{location.get('begin_line', 0)}" if location.get("file") else "",
            "required": assertion.must_hit,
            "held": [],
            "failed": [],
        },
    )
    for outcome, has_happened in (("held", assertion.has_held), ("failed", assertion.has_failed)):
        if has_happened and node not in entry[outcome]:
            entry[outcome].append(node)
    if assertion.has_failed and assertion.details:
        entry.setdefault("details", msgspec.json.encode(assertion.details).decode()[:_DETAILS_MAX])
