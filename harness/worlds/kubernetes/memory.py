"""Accounts for the helper's memory, which counts towards the limit of its pod.

A pod of manifests that has such a limit gets 64 MiB more. The use of a running pod is measured through
`nodes/proxy` or `pods.metrics.k8s.io`. If the user may get neither, a limit below 1 GiB is refused.
"""

from __future__ import annotations

from contextlib import suppress
from decimal import Decimal
from typing import Any

from splitbrain.harness.support.waiting import Polls
from splitbrain.harness.worlds import SetupError
from splitbrain.harness.worlds.kubernetes import pods
from splitbrain.harness.worlds.kubernetes.api import Api, ApiError

HELPER_BYTES = 64 << 20
"""The helper's processes and files, with a margin."""

_AMPLE_BYTES = 16 * HELPER_BYTES
"""From this limit on, a pod whose use cannot be measured gets a warning instead of a refusal."""
_SAMPLE_SECONDS = 25
"""How long to wait for the kubelet's next sample. It takes one at least every 20 seconds."""


def find_limit(spec: Any) -> int | None:
    """Return the memory limit of a whole pod. Without its own, it has one if all of its containers do."""
    if (own := _read(spec, "limits", "memory")) is not None:
        return int(own)
    limits = {one["name"]: int(_read(one, "limits", "memory") or 0) for one in pods.list_containers(spec)}
    sidecars = peak = 0
    for one in spec.get("initContainers", ()):
        peak = max(peak, sidecars + limits[one["name"]])
        sidecars += limits[one["name"]] * (one.get("restartPolicy") == "Always")
    running = sidecars + sum(limits[one["name"]] for one in spec["containers"])
    return max(peak, running) if all(limits.values()) else None


def is_shared_with_helper(pod: Any) -> bool:
    """Return whether the helper takes memory that was meant for the pod's own containers."""
    is_adopted = pods.GATE not in pods.get_statuses(pod, "initContainer")
    return is_adopted and find_limit(pod["spec"]) is not None


def reserve_for_helper(spec: Any, gate: dict[str, Any]) -> None:
    """Keep a new pod's QoS class once it has the gate, and let its limit cover the helper.

    The pod gets what its largest init container has, and no limit if the gate has none.
    """
    if resources := spec.get("resources"):
        for kind in ("limits", "requests"):
            if (own := _read(spec, kind, "memory")) is not None:
                resources[kind]["memory"] = str(int(own) + HELPER_BYTES)
    elif all(map(_is_guaranteed, pods.list_containers(spec))):
        processors = spec["containers"][0]["resources"]["limits"]["cpu"]
        limits = {"cpu": processors, "memory": str((find_limit(spec) or 0) + HELPER_BYTES)}
        gate["resources"] = {"limits": limits, "requests": limits}


def check_room_for_helper(api: Api, pod: Any, *, is_shared: bool = False) -> str | None:
    """Raise SetupError unless a running pod can spare the helper's memory. Return a warning, if any."""
    if (limit := find_limit(pod["spec"])) is None:
        return None
    used = None if is_shared else _fetch_use_from_kubelet(api, pod) or _fetch_use_from_metrics(api, pod)
    use = "an unknown part" if used is None else _format(used)
    facts = (
        f"pod {pod['metadata']['name']} uses {use} of its memory limit of {_format(limit)}, and the helper "
        f"takes up to {_format(HELPER_BYTES)} of that limit"
    )
    if is_shared or limit >= (_AMPLE_BYTES if used is None else used + HELPER_BYTES):
        return facts
    remedy = "allow `get` for pods.metrics.k8s.io or nodes/proxy, " if used is None else ""
    raise SetupError(
        f"{facts}, so the kernel could kill the server; {remedy}raise the limit, or accept the risk with "
        "--share=memory"
    )


def _fetch_use_from_kubelet(api: Api, pod: Any) -> int | None:
    """Return the pod's working set, from the next sample if one comes in time."""
    path, first = f"/api/v1/nodes/{pod['spec'].get('nodeName')}/proxy/stats/summary", None
    with suppress(ApiError, LookupError):
        for _ in Polls(_SAMPLE_SECONDS, 1):
            listed = api.request("GET", path, only_cpu_and_memory="true")["pods"]
            sample = {one["podRef"]["uid"]: one for one in listed}.get(pod["metadata"]["uid"], {}).get(
                "memory"
            )
            stamp = sample["time"] if sample else ""  # a new pod has no sample yet
            first = stamp if first is None else first
            if stamp != first:
                break
        return int((sample or {})["workingSetBytes"])
    return None


def _fetch_use_from_metrics(api: Api, pod: Any) -> int | None:
    path = f"/apis/metrics.k8s.io/v1beta1/namespaces/{api.namespace}/pods/{pod['metadata']['name']}"
    with suppress(ApiError, LookupError):
        return (
            int(sum(_parse(one["usage"]["memory"]) for one in api.request("GET", path)["containers"])) or None
        )
    return None


def _is_guaranteed(container: Any) -> bool:
    pairs = (
        (_read(container, "limits", name), _read(container, "requests", name)) for name in ("cpu", "memory")
    )
    return all(limit and request in (None, limit) for limit, request in pairs)


def _read(owner: Any, kind: str, name: str) -> Decimal | None:
    quantity = owner.get("resources", {}).get(kind, {}).get(name)
    return None if quantity is None else _parse(quantity)


def _parse(quantity: object) -> Decimal:
    from kubernetes.utils.quantity import parse_quantity

    return Decimal(parse_quantity(str(quantity)))


def _format(count: int) -> str:
    return f"{count >> 20} MiB"
