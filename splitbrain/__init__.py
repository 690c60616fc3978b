"""The public API for authors of adapters, workloads and checkers: `from splitbrain import System, Refused`.

- An adapter subclasses `System` and declares a `Promise` for each workload. It starts its nodes on a
  `Cluster`. `Maintainable`, `Reconfigurable`, `Replicated` and `SearchSpace` give faults more to work with.
- A client implements `KV` or another client protocol, and raises `Refused` or `Indeterminate`.
- A workload subclasses `Workload`, and draws each `Operation` from a `generator`.
- A `ModelWorkload` gets its operations and its checker from the `rule`s of a `StateMachine`.
- A `Checker` reads a `History` and returns a `Verdict`.
- A `Requirement` says what a run must have observed in order to pass.
- A scripted pytest test gets a `ScriptedCluster`, from the fixture `cluster` or from `start_cluster`.

The checkers' modules (such as `splitbrain.checkers.set_full`) and the Hypothesis strategies
(`splitbrain.harness.simulation.strategies`) are public, too. Everything else may change between releases.

PYTEST_DONT_REWRITE: without this word, pytest warns if the package was imported before pytest started.
"""

from __future__ import annotations

from pathlib import Path
from typing import TYPE_CHECKING

from splitbrain import _pytest_setup

_pytest_setup.stop_assertion_rewriting()

__version__ = "0.9.0"

ROOT = Path(__file__).resolve().parents[1]
"""The directory that must be on `sys.path` for a process to import this package."""

__all__ = (
    "ANY",
    "IMPOSSIBLE",
    "KV",
    "AvailabilityPromise",
    "Checker",
    "Client",
    "Cluster",
    "Collections",
    "Counting",
    "DatacenterFailover",
    "Deleting",
    "Disconnected",
    "Discovering",
    "Draw",
    "Echoing",
    "Electing",
    "ErrorCode",
    "Events",
    "Evidence",
    "Exemption",
    "FaultKind",
    "GroupStreaming",
    "History",
    "HttpClient",
    "Indeterminate",
    "InteractiveTransactions",
    "Leases",
    "Locking",
    "LogPatterns",
    "Maintainable",
    "ManagingObjects",
    "Model",
    "ModelWorkload",
    "Nemesis",
    "Observed",
    "OneShotTransactions",
    "Op",
    "Operation",
    "OperationsRecover",
    "Options",
    "Permissions",
    "Proconsul",
    "Promise",
    "Publishing",
    "Queueing",
    "RangeOperations",
    "Reconfigurable",
    "Refused",
    "Renamable",
    "Replicated",
    "Requirement",
    "Resizable",
    "Revisioned",
    "ScriptedCluster",
    "SearchSpace",
    "Semaphores",
    "Setting",
    "SetupError",
    "Source",
    "StateMachine",
    "StaysAvailable",
    "Streaming",
    "SurvivesSomeFaults",
    "System",
    "Test",
    "Transactional",
    "TransactionalStreaming",
    "UniqueIds",
    "Unsettled",
    "Verdict",
    "VersionedValue",
    "Watching",
    "Workload",
    "WorkloadProfile",
    "WritesAreSeen",
    "await_nodes",
    "generator",
    "open_stream",
    "rule",
    "start_cluster",
)

if TYPE_CHECKING:
    from splitbrain.checkers.evidence.operations import OperationsRecover
    from splitbrain.checkers.evidence.requirement import Observed, Requirement
    from splitbrain.checkers.evidence.visibility import WritesAreSeen
    from splitbrain.checkers.linearizability.models import IMPOSSIBLE, Model
    from splitbrain.checkers.state_machine.machine import Draw, StateMachine, rule
    from splitbrain.checkers.state_machine.responses import ANY
    from splitbrain.harness import generator
    from splitbrain.harness.errors import ErrorCode
    from splitbrain.harness.faults.kinds.base import FaultKind
    from splitbrain.harness.generator import Operation, Source
    from splitbrain.harness.history import History, Op, VersionedValue
    from splitbrain.harness.records.log_patterns import LogPatterns
    from splitbrain.harness.scripted.cluster import ScriptedCluster
    from splitbrain.harness.standalone import start_cluster
    from splitbrain.harness.systems import (
        AvailabilityPromise,
        Exemption,
        Maintainable,
        Options,
        Promise,
        Reconfigurable,
        Renamable,
        Replicated,
        Resizable,
        StaysAvailable,
        SurvivesSomeFaults,
        System,
        await_nodes,
    )
    from splitbrain.harness.systems.clients import (
        KV,
        Collections,
        Counting,
        DatacenterFailover,
        Deleting,
        Disconnected,
        Discovering,
        Echoing,
        Electing,
        Events,
        GroupStreaming,
        Indeterminate,
        InteractiveTransactions,
        Leases,
        Locking,
        OneShotTransactions,
        Permissions,
        Queueing,
        RangeOperations,
        Refused,
        Revisioned,
        Semaphores,
        Streaming,
        Transactional,
        TransactionalStreaming,
        UniqueIds,
        Watching,
    )
    from splitbrain.harness.systems.lifecycle import ManagingObjects
    from splitbrain.harness.systems.proconsul.adapter import Proconsul
    from splitbrain.harness.systems.publishing import Publishing
    from splitbrain.harness.systems.search import SearchSpace, Setting
    from splitbrain.harness.systems.support.http import HttpClient
    from splitbrain.harness.systems.support.streams import open_stream
    from splitbrain.harness.systems.unsettled import Unsettled
    from splitbrain.harness.test import Checker, Client, Test, Workload
    from splitbrain.harness.verdict import Evidence, Verdict
    from splitbrain.harness.workload_profile import WorkloadProfile
    from splitbrain.harness.worlds import Cluster, SetupError
    from splitbrain.nemesis.custom import Nemesis
    from splitbrain.workloads.model import ModelWorkload
else:
    _MODULES = {
        "checkers.evidence.operations": ("OperationsRecover",),
        "checkers.evidence.requirement": ("Observed", "Requirement"),
        "checkers.evidence.visibility": ("WritesAreSeen",),
        "harness.errors": ("ErrorCode",),
        "harness.systems.unsettled": ("Unsettled",),
        "checkers.linearizability.models": ("IMPOSSIBLE", "Model"),
        "checkers.state_machine.machine": ("Draw", "StateMachine", "rule"),
        "checkers.state_machine.responses": ("ANY",),
        "harness": ("generator",),
        "harness.generator": ("Operation", "Source"),
        "harness.history": ("History", "Op", "VersionedValue"),
        "harness.systems": (
            "Maintainable",
            "Options",
            "Promise",
            "Exemption",
            "Reconfigurable",
            "Renamable",
            "Replicated",
            "Resizable",
            "AvailabilityPromise",
            "StaysAvailable",
            "SurvivesSomeFaults",
            "System",
            "await_nodes",
        ),
        "harness.scripted.cluster": ("ScriptedCluster",),
        "harness.standalone": ("start_cluster",),
        "harness.systems.support.http": ("HttpClient",),
        "harness.systems.proconsul.adapter": ("Proconsul",),
        "harness.systems.lifecycle": ("ManagingObjects",),
        "harness.records.log_patterns": ("LogPatterns",),
        "harness.systems.publishing": ("Publishing",),
        "harness.systems.search": ("SearchSpace", "Setting"),
        "harness.systems.support.streams": ("open_stream",),
        "harness.test": ("Checker", "Client", "Test", "Workload"),
        "harness.verdict": ("Evidence", "Verdict"),
        "harness.workload_profile": ("WorkloadProfile",),
        "harness.faults.kinds.base": ("FaultKind",),
        "harness.worlds": ("Cluster", "SetupError"),
        "nemesis.custom": ("Nemesis",),
        "workloads.model": ("ModelWorkload",),
    }

    def __getattr__(name):
        """Import a public name on first use: a client on a remote host has neither NumPy nor the checkers."""
        if name not in __all__:
            raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
        place = next(
            (module for module, names in _MODULES.items() if name in names), "harness.systems.clients"
        )
        return getattr(__import__(f"{__name__}.{place}", fromlist=[name]), name)
