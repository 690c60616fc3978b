"""What pytest must know before the plugin is loaded. Nodes import this too, so it needs no pytest."""

import sys
from typing import Any, NamedTuple, TextIO

MARKER = "splitbrain"
MARKER_HELP = f"{MARKER}(**options): the options of a scripted test's `cluster`, such as system='etcd'"


class RunningTest(NamedTuple):
    """The test that pytest is setting up, calling or tearing down."""

    item: Any
    output: TextIO
    """The standard output before any fixture. `capsys` replaces it, and closes its own after each phase."""
    fixtures: list[Any]
    """The requests of the fixtures that are being set up, the innermost last."""


running_test: RunningTest | None = None


def stop_assertion_rewriting() -> None:
    """Keep pytest from rewriting the `assert` statements of this package.

    pytest does that to every package with a plugin entry point, and has no public way to opt out. Rewriting
    is slow, and Numba cannot compile its result.
    """
    for hook in sys.meta_path:
        if "splitbrain" in getattr(hook, "_must_rewrite", ()):
            hook._must_rewrite.discard("splitbrain")  # type: ignore[attr-defined]
            getattr(hook, "_marked_for_rewrite_cache", {}).clear()
