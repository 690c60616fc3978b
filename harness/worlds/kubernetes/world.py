"""The `kubernetes` world and its options. The package's docstring explains the design."""

from __future__ import annotations

import importlib.util
import uuid
from collections.abc import Callable, Coroutine, Mapping, Sequence
from contextlib import closing
from pathlib import Path
from typing import Any, TypeVar

from splitbrain.harness.support import remedies
from splitbrain.harness.worlds import SetupError, fast_loop
from splitbrain.harness.worlds.endpoints import Endpoints, parse_endpoints
from splitbrain.harness.worlds.kubernetes import helper, pods
from splitbrain.harness.worlds.kubernetes.api import Api
from splitbrain.harness.worlds.kubernetes.cluster import CAPABILITIES, SIGNAL_CAPABILITIES, PodCluster
from splitbrain.harness.worlds.kubernetes.credentials import MISSING_LIBRARY
from splitbrain.harness.worlds.kubernetes.manifests import Manifests, read_manifests
from splitbrain.harness.worlds.kubernetes.replica import NO_SIGNALS
from splitbrain.harness.worlds.kubernetes.sources import AdoptedPodCluster, ManifestCluster, find_pods

_Result = TypeVar("_Result")


class Kubernetes:
    """The `kubernetes` world.

    Implements `World`, `ConfigurableWorld`, `WorldWithLazyFaultSetup`, `WorldWithExistingNodes`,
    `WorldWithHostSpecificCapabilities`, `WorldWithPrivateCopies`, `WorldWithWarnings` and
    `WorldWithClosedNetwork`.
    """

    name = "kubernetes"
    capabilities = CAPABILITIES
    foreign = True
    adopts = True

    def __init__(self) -> None:
        self.options: dict[str, str | None] = dict.fromkeys(
            (
                "kube-context",
                "kube-namespace",
                "manifests",
                "pods",
                "helper-image",
                "services",
                "share",
                "egress",
                "ports",
                "tls",
            )
        )
        self.tell: Callable[[str], None] = lambda line: None
        self.needed: frozenset[str] = frozenset()
        self._blocked: Mapping[str, str] = {}

    def find_setup_problem(self) -> str | None:
        if problem := remedies.explain_missing_linux("the kubernetes world"):
            return problem
        if importlib.util.find_spec("kubernetes") is None:
            return MISSING_LIBRARY
        if context := self.options["kube-context"]:
            try:
                Api(context, "").close()
            except SetupError as error:
                return str(error)
        if not helper.find_iptables():
            remedy = remedies.suggest_package_install("iptables")
            return f"the kubernetes world copies iptables from this machine: {remedy}"
        return None

    def has_private_nodes(self) -> bool:
        return self.options["manifests"] is not None

    def list_configured_hosts(self) -> Sequence[str]:
        """Return the replicas of the manifests that are nodes, or the selected pods."""
        given = self._check_options()
        if "manifests" in given:
            return _read_manifests(given, "splitbrain").select_nodes(given.get("services"))
        return [pod["metadata"]["name"] for pod in self._find_pods()]

    def list_warnings(self) -> Sequence[str]:
        given = self._check_options()
        return _read_manifests(given, "splitbrain").warnings if "manifests" in given else []

    def find_blocked_connection(self, directory: Path, *, has_failed_early: bool) -> str:
        return next((f"{pod} was kept from {address}" for address, pod in self._blocked.items()), "")

    def detect_extra_capabilities(self) -> frozenset[str]:
        return SIGNAL_CAPABILITIES.difference(self.explain_missing_capabilities())

    def explain_missing_capabilities(self) -> Mapping[str, str]:
        for pod in () if self.options["pods"] is None else self._find_pods():
            if not pods.can_be_signalled(pod):
                return dict.fromkeys(sorted(SIGNAL_CAPABILITIES), f"{pod['metadata']['name']}: {NO_SIGNALS}")
        return {}

    def _find_pods(self) -> list[Any]:
        given = self._check_options()
        with closing(Api(given["kube-context"], given["kube-namespace"])) as api:
            return find_pods(api, given["pods"])

    def run(self, main: Coroutine[Any, Any, _Result]) -> _Result:
        return fast_loop.run(main)

    async def open(self, nodes: Sequence[str], directory: Path, seed: int = 0) -> PodCluster:
        given, run_name = self._check_options(), uuid.uuid4().hex[:8]
        api = Api(given["kube-context"], given.get("kube-namespace", f"splitbrain-{run_name}"))
        arguments = (api, run_name, nodes, directory, given.get("helper-image", helper.DEFAULT_IMAGE))
        cluster: PodCluster
        if "manifests" in given:
            manifests = _read_manifests(given, api.namespace)
            if (found := manifests.select_nodes(given.get("services"))) != list(nodes):
                raise SetupError(
                    f"{manifests.source} now has the nodes {', '.join(found)}, not {', '.join(nodes)}"
                )
            cluster = ManifestCluster(manifests, *arguments)
            self._blocked = cluster.blocked
        else:
            cluster = AdoptedPodCluster(given["pods"], *arguments, shares_memory="share" in given)
        cluster.tell, cluster.endpoints = self.tell, self._parse_endpoints()
        try:
            await cluster.boot(self.needed)
        except BaseException:
            await cluster.close()
            raise
        return cluster

    def _check_options(self) -> dict[str, str]:
        """Return the options that were given. Raises SetupError."""
        given = {name: value for name, value in self.options.items() if value is not None}
        for name, value in given.items():
            if not value.strip():  # an unset variable would select the current context, or every pod
                raise SetupError(f"--{name}: it is empty")
        if "kube-context" not in given:
            raise SetupError("name the cluster with --kube-context; the current context is never used")
        if ("manifests" in given) == ("pods" in given):
            raise SetupError("the kubernetes world needs either --manifests to start, or --pods to adopt")
        if "pods" in given and not pods.is_name(given.get("kube-namespace", "")):
            raise SetupError("--pods: name their namespace with --kube-namespace")
        for name, needed in (("kube-namespace", "pods"), ("services", "manifests")):
            if name in given and needed not in given:
                raise SetupError(f"--{name}: it has no effect without --{needed}")
        if "pods" in given and given.get("egress") == "deny":
            raise SetupError("--egress=deny would cut running pods off from what they need; use --manifests")
        if "pods" in given and given.get("share", "memory") != "memory":
            raise SetupError("--share: with --pods, it takes only `memory`")
        self._parse_endpoints()
        return given

    def _parse_endpoints(self) -> Endpoints:
        try:
            return parse_endpoints(self.options["ports"], self.options["tls"])
        except ValueError as error:
            raise SetupError(str(error)) from error


def _read_manifests(given: Mapping[str, str], namespace: str) -> Manifests:
    share = [*filter(None, map(str.strip, given.get("share", "").split(",")))]
    return read_manifests(given["manifests"], namespace, share, is_closed=given.get("egress") != "allow")
