"""Reads manifests or renders a Helm chart, and confines their objects to a run's namespace.

A chart is rendered by `helm template` as the release `test`. A service with one replica gives the node its
own name, and otherwise the nodes are `db-0`, `db-1` and so on. The waits for Jobs and for ready pods may each
take five minutes.
"""

from __future__ import annotations

import copy
import json
import re
import shutil
import subprocess
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass, field
from enum import IntEnum
from fnmatch import fnmatchcase
from functools import cache, lru_cache
from pathlib import Path
from typing import Any

from splitbrain.harness.limits import LimitExceeded
from splitbrain.harness.support.text_files import UnsupportedEncoding, read_text
from splitbrain.harness.worlds import SetupError
from splitbrain.harness.worlds.kubernetes import keys, labels, memory, outside, pods, variables
from splitbrain.harness.worlds.kubernetes.agent import GATE_FILE, PROBE_PORT
from splitbrain.harness.worlds.kubernetes.credentials import MISSING_LIBRARY
from splitbrain.harness.worlds.kubernetes.pods import GATE, SERVICE_LABEL, is_name

RESOURCES = {
    ("v1", "ServiceAccount"): "serviceaccounts",
    ("rbac.authorization.k8s.io/v1", "Role"): "roles",
    ("rbac.authorization.k8s.io/v1", "RoleBinding"): "rolebindings",
    ("networking.k8s.io/v1", "NetworkPolicy"): "networkpolicies",
    ("policy/v1", "PodDisruptionBudget"): "poddisruptionbudgets",
    ("v1", "Secret"): "secrets",
    ("v1", "ConfigMap"): "configmaps",
    ("v1", "PersistentVolumeClaim"): "persistentvolumeclaims",
    ("v1", "Service"): "services",
    ("batch/v1", "Job"): "jobs",
    ("apps/v1", "StatefulSet"): "statefulsets",
    ("apps/v1", "Deployment"): "deployments",
}
"""The kinds that a run creates, in this order. Others, such as an Ingress, may act outside its namespace."""

WORKLOADS = ("StatefulSet", "Deployment")
_REPLICAS_MAX = 1000


class Stage(IntEnum):
    """When an object is created. As in Helm, each Job that is a hook must complete before the next step."""

    CONFIGURATION = 0
    PRE_INSTALL = 1
    INSTALL = 2
    POST_INSTALL = 3


@dataclass
class Manifests:
    """The objects that a run creates. Its services are the StatefulSets and Deployments."""

    source: str
    objects: list[Any] = field(default_factory=list)
    services: dict[str, Any] = field(default_factory=dict)
    notes: list[str] = field(default_factory=list)
    """What was left out or changed."""
    warnings: list[str] = field(default_factory=list)
    """The outside hosts that the objects name."""
    share: Sequence[str] = ()
    is_closed: bool = False
    """Whether egress is denied."""
    _hooks: dict[tuple[str, str], tuple[Stage, int, str]] = field(default_factory=dict)
    """The place of hooks in the order of creation, by kind and name."""
    _shared: set[str] = field(default_factory=set)
    """The entries of `share` that have matched."""

    def list_replicas(self, service: str) -> dict[str, str | None]:
        """Return the names of a service's replicas, each with its pod's name if that is fixed."""
        spec, is_fixed = self.services[service]["spec"], self.services[service]["kind"] == "StatefulSet"
        first, count = spec.get("ordinals", {}).get("start", 0), spec.get("replicas", 1)
        if not 0 <= count <= _REPLICAS_MAX:
            raise SetupError(f"`replicas` must be from 0 to {_REPLICAS_MAX}")
        names = [f"{service}-{number}" for number in range(first, first + count)]
        return {name if count > 1 else service: name if is_fixed else None for name in names}

    def has_one_image(self, services: Iterable[str]) -> bool:
        pods = (self.services[name]["spec"]["template"]["spec"] for name in services)
        return len({pod["containers"][0].get("image") for pod in pods}) == 1

    def select_nodes(self, selected: str | None) -> list[str]:
        """Return the replicas of the services that `--services` names. Raises SetupError."""
        known = ", ".join(self.services)
        if selected is None and not self.has_one_image(self.services):
            raise SetupError(f"{self.source}: choose the nodes among {known} with --services, or all with *")
        names = (
            self.services if selected in (None, "*") else dict.fromkeys(map(str.strip, selected.split(",")))
        )
        for name in names.keys() - self.services.keys():
            raise SetupError(
                f"--services: {self.source} has no StatefulSet or Deployment {name!r}, only {known}"
            )
        if not (nodes := [node for name in names for node in self.list_replicas(name)]):
            raise SetupError(f"{self.source}: {', '.join(names)} has no replicas")
        return nodes

    def get_stage(self, one: Any) -> Stage:
        return self._get_position(one)[0]

    def adapt_to_run(self, helper_image: str) -> Iterator[Any]:
        """Yield the objects in the order of their creation, with what the helpers need."""
        order = list(RESOURCES)
        policies = (one for one in self.objects if one["kind"] == "NetworkPolicy")
        for one in sorted(
            [*self.objects, *(_describe_probe_policy(*numbered) for numbered in enumerate(policies))],
            key=lambda one: (self._get_position(one), order.index((one["apiVersion"], one["kind"]))),
        ):
            adapted = copy.deepcopy(one)
            if one["kind"] in WORKLOADS:
                template = adapted["spec"]["template"]
                template.setdefault("metadata", {}).setdefault("labels", {})[SERVICE_LABEL] = one["metadata"][
                    "name"
                ]
                template["spec"]["shareProcessNamespace"] = True
            if one["kind"] in WORKLOADS or (one["kind"] == "Job" and self.is_closed):
                _add_gate(adapted["spec"]["template"]["spec"], helper_image)
            yield adapted

    def add(self, one: Any, namespace: str) -> None:
        """Add an object, or a note if it is left out. Raises SetupError."""
        kind, metadata = one["kind"], one.get("metadata", {})
        annotations = metadata.get("annotations", {})
        hooks = annotations.get("helm.sh/hook", "install")
        if (one["apiVersion"], kind) not in RESOURCES or "install" not in hooks:
            self.notes.append(f"{kind} {metadata.get('name', '')} ({one['apiVersion']}) is left out")
            return
        name = metadata["name"]
        if metadata.setdefault("namespace", namespace) != namespace:
            raise SetupError("each run has a new namespace; remove `namespace`, and every address within it")
        self._confine(one)
        if (kind == "Job" and "helm.sh/hook" in annotations) or (
            kind in WORKLOADS and "pre-install" in hooks
        ):
            weight = re.fullmatch(r"[-+]?\d+", str(annotations.get("helm.sh/hook-weight")))
            stage = Stage.PRE_INSTALL if "pre-install" in hooks else Stage.POST_INSTALL
            self._hooks[kind, name] = stage, int(weight[0]) if weight else 0, name
        _check_form(one)
        if kind in WORKLOADS:
            taken = {
                replica for service in self.services for replica in (service, *self.list_replicas(service))
            }
            self.services[name] = one
            if not is_name(name) or taken & {name, *self.list_replicas(name)}:
                raise SetupError("its name is invalid, or that of another service or replica; rename it")
        self.objects.append(one)

    def finish(self, namespace: str) -> None:
        """Apply the rules that depend on all objects. Raises SetupError."""
        self.warnings += outside.list_outside_hosts(self.objects, namespace, is_closed=self.is_closed)
        self.notes += labels.drop_labels(self.objects, self._is_shared)
        for entry in self.share:
            if entry not in (*self._shared, "labels", "annotations"):
                raise SetupError(f"--share={entry}: it has no such label, annotation or refused key")
        if self.share:
            self.notes.append(f"shared, so the run may act outside its namespace: {', '.join(self.share)}")

    def _get_position(self, one: Any) -> tuple[Stage, int, str]:
        if position := self._hooks.get((one["kind"], one["metadata"]["name"])):
            return position
        return Stage.INSTALL if one["kind"] in (*WORKLOADS, "Job") else Stage.CONFIGURATION, 0, ""

    def _is_shared(self, *names: str) -> bool:
        found = {entry for entry in self.share if any(fnmatchcase(name, entry) for name in names)}
        self._shared |= found
        return bool(found)

    def _confine(self, one: Any) -> None:
        name, refusals, entries = one["metadata"]["name"], [], []
        for rule, key, what in keys.classify_keys(one):
            if rule is None:
                self.notes.append(f"{one['kind']} {name}: {what} is unknown, so it may act outside the run")
            elif isinstance(rule, keys.Replaced):
                if rule.note and (note := f"{one['kind']} {name} {rule.note.format(what)}") not in self.notes:
                    self.notes.append(note)
            elif not (rule.can_be_shared and self._is_shared(f"{name}.{key}")):
                refusals.append(f"{what} {rule.why}")
                entries += [f"{name}.{key}"] * rule.can_be_shared
        if refusals:
            share = f", or allow it with --share={','.join(dict.fromkeys([*self.share, *entries]))}"
            raise SetupError(f"{'; '.join(refusals)}; remove that{share * (len(entries) == len(refusals))}")
        labels.check_annotations(one, self._is_shared)


def read_manifests(
    source: str, namespace: str = "splitbrain", share: Sequence[str] = (), *, is_closed: bool = False
) -> Manifests:
    """Read `--manifests`: files and directories, or a chart and its values. Raises SetupError."""
    try:
        import yaml
    except ImportError as error:
        raise SetupError(MISSING_LIBRARY) from error
    if not all(names := source.split(",")):
        raise SetupError(f"--manifests={source}: give files or directories, joined by commas")
    manifests, place = Manifests(source, share=share, is_closed=is_closed), f"--manifests={source}"
    try:
        for file, text in _read_texts([*map(Path, names)], namespace):
            place = str(file)
            for document in filter(None, map(_drop_nulls, [*yaml.load_all(text, _build_loader())])):
                place = str(file)
                for one in document["items"] if document["kind"] == "List" else [document]:
                    place = f"{file}: {one['kind']} {one.get('metadata', {}).get('name', '')}"
                    manifests.add(one, namespace)
        place = source
        manifests.finish(namespace)
    except OSError as error:
        raise SetupError(f"--manifests: {error.filename}: {error.strerror}") from error
    except (UnsupportedEncoding, LimitExceeded) as error:
        raise SetupError(str(error)) from error
    except yaml.MarkedYAMLError as error:
        raise SetupError(f"{place}: {_explain_syntax_error(error)}") from None
    except (SetupError, yaml.YAMLError) as error:
        raise SetupError(f"{place}: {error}") from error
    except (LookupError, TypeError, ValueError, AttributeError, ArithmeticError, RecursionError) as error:
        raise SetupError(f"{place}: {explain_malformed(error)}") from error
    if not manifests.services:
        raise SetupError(f"{source} has no StatefulSet or Deployment; adopt an operator's pods with --pods")
    return manifests


def explain_malformed(error: Exception) -> str:
    """Describe an error that was raised while an object's fields were read."""
    return f"this is no valid Kubernetes object: {'it lacks ' * isinstance(error, KeyError)}{error}"


def _explain_syntax_error(error: Any) -> str:
    """Describe a YAML error without the file's text, which may be a password that lacks its quotes."""
    parts = (
        text + (f" (line {mark.line + 1}, column {mark.column + 1})" if mark else "")
        for text, mark in ((error.context, error.context_mark), (error.problem, error.problem_mark))
        if text
    )
    return re.sub(r"""(alias|anchor|handle|tag) ['"]\S*""", r"\1", ", ".join(parts))


@cache
def _build_loader() -> Any:
    """Return a loader that reads scalars as kubectl does: dates, `12:30` and `=` are strings."""
    import yaml

    class Loader(yaml.SafeLoader):  # type: ignore[misc]
        def resolve(self, kind: Any, value: Any, implicit: Any) -> Any:
            tag = super().resolve(kind, value, implicit)
            name = tag.rpartition(":")[2]
            if kind is yaml.ScalarNode and implicit[0] and re.fullmatch("0o[0-7]+", value):
                return "tag:yaml.org,2002:int"
            is_text = name in ("timestamp", "value") or (name in ("int", "float") and ":" in value)
            return self.DEFAULT_SCALAR_TAG if is_text else tag

    return Loader


@lru_cache(maxsize=4)
def _run_helm(command: tuple[str, ...], versions: object) -> bytes:
    """Return helm's output. Planning a hunt asks a hundred times, so it is kept for the files' `versions`."""
    done = subprocess.run(command, capture_output=True, stdin=subprocess.DEVNULL, check=False)
    if done.returncode:
        raise SetupError(f"helm: {done.stderr.decode(errors='replace').strip()}")
    return done.stdout


def _read_texts(paths: Sequence[Path], namespace: str) -> Iterator[tuple[Path, str | bytes]]:
    if (paths[0] / "Chart.yaml").is_file() or paths[0].suffix == ".tgz":
        if shutil.which("helm") is None:
            raise SetupError("a chart needs the program `helm`: install it")
        command = ["helm", "template", "test", str(paths[0].absolute()), f"--namespace={namespace}"]
        command += [f"--values={path.absolute()}" for path in paths[1:]]
        files = sorted(filter(Path.is_file, [*paths, *paths[0].rglob("*")]))
        yield paths[0], _run_helm(tuple(command), tuple((one, one.stat().st_ctime_ns) for one in files))
        return
    for chart in (*paths, *(one.parent for one in paths if one.name == "templates")):
        if (chart / "Chart.yaml").is_file():
            raise SetupError(f"name the chart {chart} first, and then its values files")
    for path in paths:
        if (path / "kustomization.yaml").exists():
            raise SetupError(f"write the output of `kubectl kustomize {path}` to a file, and name that")
        inside = (one for one in path.glob("*") if one.suffix in (".yaml", ".yml", ".json"))
        for file in sorted(inside) if path.is_dir() else [path]:
            yield file, read_text(file)


def _drop_nulls(value: Any, parent: object = None) -> Any:
    """Return a copy without the empty fields that templates leave behind, and without YAML's aliases.

    An empty entry of a Secret or a ConfigMap is an empty string, as for the API server.
    """
    if isinstance(value, dict):
        return {
            key if isinstance(key, str) else json.dumps(key): "" if one is None else _drop_nulls(one, key)
            for key, one in value.items()
            if one is not None or parent in ("data", "stringData", "binaryData")
        }
    return [*map(_drop_nulls, value)] if isinstance(value, list) else value


def _check_form(one: Any) -> None:
    """Read what later steps read, so that an error in it is reported with the object's place."""
    if one["kind"] in (*WORKLOADS, "Job"):
        if not (pod := copy.deepcopy(one["spec"]["template"]["spec"]))["containers"]:
            raise SetupError("it has no container")
        _add_gate(pod, "")
        for container in pods.list_containers(pod):
            variables.compute_variables({}, container, lambda *_: {})
    elif one["kind"] == "NetworkPolicy":
        _describe_probe_policy(0, one)
    elif one["kind"] in ("ConfigMap", "Secret"):
        variables.decode_data(one)


def _add_gate(spec: Any, image: str) -> None:
    gate = {
        "name": GATE,
        "image": image,
        "command": ["sh", "-c", f"until [ -e {GATE_FILE} ]; do sleep 0.2; done"],
        "securityContext": {"runAsUser": 65534, "capabilities": {"drop": ["ALL"]}},
    }
    memory.reserve_for_helper(spec, gate)
    spec.setdefault("initContainers", []).insert(0, gate)


def _describe_probe_policy(number: int, policy: Any) -> Any:
    """Return a NetworkPolicy that lets the helpers' probes pass another one.

    It selects the same pods and directions, because a policy isolates all that it selects.
    """
    given = policy.get("spec", {})
    directions = given.get("policyTypes") or ["Ingress", *["Egress"] * bool(given.get("egress"))]
    peers = [{"podSelector": {"matchExpressions": [{"key": SERVICE_LABEL, "operator": "Exists"}]}}]
    spec = {"podSelector": given.get("podSelector", {}), "policyTypes": directions}
    for direction, key in (("Ingress", "from"), ("Egress", "to")):
        if direction in directions:
            spec[direction.lower()] = [{key: peers, "ports": [{"protocol": "UDP", "port": PROBE_PORT}]}]
    metadata = {"name": f"splitbrain-probes-{number}", "namespace": policy["metadata"]["namespace"]}
    return {"apiVersion": policy["apiVersion"], "kind": policy["kind"], "metadata": metadata, "spec": spec}
