"""What authors of adapters, workloads and checkers import: `from splitbrain import System, Refused, ...`.

Beside these names, the checkers are there to be used, each from its own module
(`splitbrain.checkers.set_full`), and the strategies for Hypothesis
(`splitbrain.harness.simulation.strategies`). All else may change.

The folders that are at the top of the repository have in this one the names by which they are installed.

PYTEST_DONT_REWRITE: without this word, pytest warns if the package was imported before pytest started.
"""

from __future__ import annotations

from pathlib import Path
from typing import TYPE_CHECKING

from splitbrain._compat import finder as _finder

_finder.install()

__version__ = "0.2.0"

ROOT = Path(__file__).resolve().parents[1]
"""What has to be on the path of a process that is to import this package."""

__all__ = (
    "IMPOSSIBLE",
    "KV",
    "Announcing",
    "Checker",
    "Client",
    "Cluster",
    "Collections",
    "Counting",
    "Deleting",
    "Disconnected",
    "Discovering",
    "Echoing",
    "Electing",
    "Evidence",
    "Exemption",
    "History",
    "HttpClient",
    "Indeterminate",
    "Interactive",
    "Locating",
    "Locking",
    "Maintainable",
    "Model",
    "Nemesis",
    "Numbering",
    "Op",
    "Operated",
    "Operation",
    "Options",
    "Proconsul",
    "Promise",
    "Queueing",
    "Reconfigurable",
    "Refused",
    "Renamable",
    "Replicated",
    "Revisioned",
    "SearchSpace",
    "Setting",
    "SetupError",
    "Sharing",
    "Source",
    "Streaming",
    "System",
    "Test",
    "Transactional",
    "Verdict",
    "Versioned",
    "Watching",
    "Whole",
    "Workload",
    "await_nodes",
    "generator",
    "open_stream",
)

if TYPE_CHECKING:
    from splitbrain.checkers.linearizability.models import IMPOSSIBLE, Model
    from splitbrain.harness import generator
    from splitbrain.harness.generator import Operation, Source
    from splitbrain.harness.history import History, Op, Versioned
    from splitbrain.harness.systems import (
        Exemption,
        Maintainable,
        Operated,
        Options,
        Promise,
        Reconfigurable,
        Renamable,
        Replicated,
        System,
        await_nodes,
    )
    from splitbrain.harness.systems.clients import (
        KV,
        Announcing,
        Collections,
        Counting,
        Deleting,
        Disconnected,
        Discovering,
        Echoing,
        Electing,
        Indeterminate,
        Interactive,
        Locating,
        Locking,
        Numbering,
        Queueing,
        Refused,
        Revisioned,
        Sharing,
        Streaming,
        Transactional,
        Watching,
        Whole,
    )
    from splitbrain.harness.systems.http import HttpClient
    from splitbrain.harness.systems.proconsul import Proconsul
    from splitbrain.harness.systems.search import SearchSpace, Setting
    from splitbrain.harness.systems.streams import open_stream
    from splitbrain.harness.test import Checker, Client, Test, Workload
    from splitbrain.harness.verdict import Evidence, Verdict
    from splitbrain.harness.worlds import Cluster, SetupError
    from splitbrain.nemesis.custom import Nemesis
else:
    _MODULES = {
        "checkers.linearizability.models": ("IMPOSSIBLE", "Model"),
        "harness": ("generator",),
        "harness.generator": ("Operation", "Source"),
        "harness.history": ("History", "Op", "Versioned"),
        "harness.systems": (
            "Maintainable",
            "Operated",
            "Options",
            "Promise",
            "Exemption",
            "Reconfigurable",
            "Renamable",
            "Replicated",
            "System",
            "await_nodes",
        ),
        "harness.systems.http": ("HttpClient",),
        "harness.systems.proconsul": ("Proconsul",),
        "harness.systems.search": ("SearchSpace", "Setting"),
        "harness.systems.streams": ("open_stream",),
        "harness.test": ("Checker", "Client", "Test", "Workload"),
        "harness.verdict": ("Evidence", "Verdict"),
        "harness.worlds": ("Cluster", "SetupError"),
        "nemesis.custom": ("Nemesis",),
    }

    def __getattr__(name):
        """Loads what is asked for, and no more: a client on a host has neither NumPy nor the checkers."""
        if name not in __all__:
            raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
        place = next(
            (module for module, names in _MODULES.items() if name in names), "harness.systems.clients"
        )
        return getattr(__import__(f"{__name__}.{place}", fromlist=[name]), name)
