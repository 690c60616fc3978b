"""Reads manifests or renders a Helm chart, and confines their objects to a run's namespace."""

from __future__ import annotations

import copy
import shutil
import subprocess
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass, field
from functools import lru_cache
from pathlib import Path
from typing import Any

from splitbrain.harness.worlds import SetupError
from splitbrain.harness.worlds.kubernetes.agent import GATE_FILE
from splitbrain.harness.worlds.kubernetes.api import MISSING_LIBRARY
from splitbrain.harness.worlds.kubernetes.pods import GATE, SERVICE_LABEL, check_pod_is_confined, is_name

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
_PRIVATE_VOLUMES = {
    *("name", "emptyDir", "configMap", "secret", "projected", "downwardAPI", "image"),
    *("persistentVolumeClaim", "ephemeral"),
}
_EXPOSING = ("external", "loadBalancer", "allocateLoadBalancer", "healthCheckNodePort")
_PREEMPTING = ("priorityClassName", "priority", "preemptionPolicy")
_CAPABILITIES = {
    *("AUDIT_WRITE", "CHOWN", "DAC_OVERRIDE", "FOWNER", "FSETID", "KILL", "MKNOD", "NET_BIND_SERVICE"),
    *("SETFCAP", "SETGID", "SETPCAP", "SETUID", "SYS_CHROOT"),
    *("NET_ADMIN", "NET_RAW", "IPC_LOCK", "SYS_PTRACE"),
}
"""Those of the Pod Security level `baseline`, and four that act within the pod."""
_REPLICAS_MAX = 1000


@dataclass
class Manifests:
    """The objects that a run creates. Its services are the StatefulSets and Deployments."""

    source: str
    objects: list[Any] = field(default_factory=list)
    services: dict[str, Any] = field(default_factory=dict)
    notes: list[str] = field(default_factory=list)
    """What was left out or changed."""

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

    def adapt_to_run(self, helper_image: str) -> Iterator[Any]:
        """Yield the objects in the order of their creation, with what faults need in each service's pods."""
        order = list(RESOURCES)
        for one in sorted(self.objects, key=lambda one: order.index((one["apiVersion"], one["kind"]))):
            adapted = copy.deepcopy(one)
            if one["kind"] in WORKLOADS:
                template = adapted["spec"]["template"]
                template.setdefault("metadata", {}).setdefault("labels", {})[SERVICE_LABEL] = one["metadata"][
                    "name"
                ]
                gate = {
                    "name": GATE,
                    "image": helper_image,
                    "command": ["sh", "-c", f"until [ -e {GATE_FILE} ]; do sleep 0.2; done"],
                    "securityContext": {"runAsUser": 65534, "capabilities": {"drop": ["ALL"]}},
                }
                template["spec"].setdefault("initContainers", []).insert(0, gate)
                template["spec"]["shareProcessNamespace"] = True
            yield adapted

    def add(self, one: Any, namespace: str) -> None:
        """Add an object, or a note if it is left out. Raises SetupError."""
        kind, metadata, spec = one["kind"], one.get("metadata", {}), one.get("spec", {})
        hooks = metadata.get("annotations", {}).get("helm.sh/hook", "install")
        if (one["apiVersion"], kind) not in RESOURCES or "install" not in hooks:
            self.notes.append(f"{kind} {metadata.get('name', '')} ({one['apiVersion']}) is left out")
            return
        name = metadata["name"]
        if metadata.setdefault("namespace", namespace) != namespace:
            raise SetupError("each run has a new namespace; remove `namespace`, and every address within it")
        if kind == "Service" and spec.get("type") != "ExternalName":
            if spec.pop("type", "ClusterIP") != "ClusterIP" or "externalIPs" in spec:
                self.notes.append(f"Service {name} is reachable only within the cluster")
            one["spec"] = {key: value for key, value in spec.items() if not key.startswith(_EXPOSING)}
            metadata.pop("annotations", None)  # controllers publish DNS records and routes by them
            for port in spec.get("ports", ()):
                port.pop("nodePort", None)
        for claim in [one] if kind == "PersistentVolumeClaim" else spec.get("volumeClaimTemplates", ()):
            _check_claim(claim)
        if "template" in spec:
            _check_template(spec["template"]["spec"])
            for key in _PREEMPTING:
                if spec["template"]["spec"].pop(key, None):
                    self.notes.append(f"{kind} {name} runs without `{key}`: priorities can evict other pods")
        if kind in WORKLOADS:
            taken = {
                replica for service in self.services for replica in (service, *self.list_replicas(service))
            }
            self.services[name] = one
            if not is_name(name) or taken & {name, *self.list_replicas(name)}:
                raise SetupError("its name is invalid, or that of another service or replica; rename it")
        self.objects.append(one)


def read_manifests(source: str, namespace: str = "splitbrain") -> Manifests:
    """Read `--manifests`: files and directories, or a chart and its values. Raises SetupError."""
    try:
        import yaml
    except ImportError as error:
        raise SetupError(MISSING_LIBRARY) from error
    if not all(names := source.split(",")):
        raise SetupError(f"--manifests={source}: give files or directories, joined by commas")
    manifests, place = Manifests(source), f"--manifests={source}"
    try:
        for file, text in _read_texts([*map(Path, names)], namespace):
            place = str(file)
            for document in filter(None, map(_drop_nulls, [*yaml.safe_load_all(text)])):
                place = str(file)
                for one in document["items"] if document["kind"] == "List" else [document]:
                    place = f"{file}: {one['kind']} {one.get('metadata', {}).get('name', '')}"
                    manifests.add(one, namespace)
    except OSError as error:
        raise SetupError(f"--manifests: {error.filename}: {error.strerror}") from error
    except (SetupError, yaml.YAMLError) as error:
        raise SetupError(f"{place}: {error}") from error
    except (LookupError, TypeError, ValueError, AttributeError, RecursionError) as error:
        raise SetupError(f"{place}: {explain_malformed(error)}") from error
    if not manifests.services:
        raise SetupError(f"{source} has no StatefulSet or Deployment; adopt an operator's pods with --pods")
    return manifests


def explain_malformed(error: Exception) -> str:
    """Describe an error that was raised while an object's fields were read."""
    return f"this is no valid Kubernetes object: {'it lacks ' * isinstance(error, KeyError)}{error}"


@lru_cache(maxsize=4)
def _run_helm(command: tuple[str, ...], versions: object) -> bytes:
    """Return helm's output. Planning a hunt asks a hundred times, so it is kept for the files' `versions`."""
    done = subprocess.run(command, capture_output=True, stdin=subprocess.DEVNULL, check=False)
    if done.returncode:
        raise SetupError(f"helm: {done.stderr.decode(errors='replace').strip()}")
    return done.stdout


def _read_texts(paths: Sequence[Path], namespace: str) -> Iterator[tuple[Path, bytes]]:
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
            yield file, file.read_bytes()


def _drop_nulls(value: Any) -> Any:
    """Return a copy without the empty fields that templates leave behind, and without YAML's aliases."""
    if isinstance(value, dict):
        return {key: _drop_nulls(one) for key, one in value.items() if one is not None}
    return [*map(_drop_nulls, value)] if isinstance(value, list) else value


def _check_template(pod: Any) -> None:
    check_pod_is_confined(pod)
    for volume in pod.get("volumes", ()):
        for kind in volume.keys() - _PRIVATE_VOLUMES:
            raise SetupError(f"a `{kind}` volume has data outside the namespace; use a claim or `emptyDir`")
        if "ephemeral" in volume:
            _check_claim(volume["ephemeral"]["volumeClaimTemplate"])
    if not pod["containers"]:
        raise SetupError("it has no container")
    for container in (*pod["containers"], *pod.get("initContainers", ())):
        for added in container.get("securityContext", {}).get("capabilities", {}).get("add", ()):
            if added.upper().removeprefix("CAP_") not in _CAPABILITIES:
                raise SetupError(f"the capability `{added}` can affect the pod's machine; remove it")
        has_port = any(port.get("hostPort") for port in container.get("ports", ()))
        if has_port or container.get("securityContext", {}).get("privileged"):
            raise SetupError(
                f"`{'hostPort' if has_port else 'privileged'}` affects the pod's machine; remove it"
            )


def _check_claim(claim: Any) -> None:
    for key in claim["spec"].keys() & {"volumeName", "selector"}:
        raise SetupError(f"a claim with `{key}` takes an existing volume; remove that key")
    annotations = claim.get("metadata", {}).get("annotations", {})
    if "" in (
        claim["spec"].get("storageClassName"),
        annotations.get("volume.beta.kubernetes.io/storage-class"),
    ):
        raise SetupError("a claim with an empty storage class takes an existing volume; remove that key")
