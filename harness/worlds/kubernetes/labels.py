"""Drops the labels and annotations on which programs outside a run could act, such as external-dns.

Rules
-----
1. A pod keeps the labels that a selector of the manifests uses.
2. A pod keeps what it reads through the downward API. For a file of all annotations, it gets a copy.
3. If a RoleBinding lets pods ask the API server, each key stays that a command, variable or file mentions.
4. The annotations stay with which Kubernetes itself configures an object, and so does what `--share` names.
"""

from __future__ import annotations

import json
import re
from collections.abc import Callable, Iterator, Sequence
from fnmatch import fnmatchcase
from typing import Any

from splitbrain.harness.worlds import SetupError
from splitbrain.harness.worlds.kubernetes import pods, variables

_COPY = "splitbrain/annotations"
_STORAGE_CLASS = "volume.beta.kubernetes.io/storage-class"
_APP_ARMOR = "container.apparmor.security.beta.kubernetes.io/*"
_OWN_ANNOTATIONS = (
    *(_APP_ARMOR, _STORAGE_CLASS, "kubectl.kubernetes.io/default-container"),
    *("kubernetes.io/service-account.name", "kubernetes.io/enforce-mountable-secrets"),
    *("kubernetes.io/ingress-bandwidth", "kubernetes.io/egress-bandwidth"),
    "cluster-autoscaler.kubernetes.io/safe-to-evict",
)


def check_annotations(one: Any, is_shared: Callable[..., bool]) -> None:
    """Raise SetupError for an annotation that is the old form of a refused key."""
    for metadata in _find_values(one, "metadata"):
        for key, value in metadata.get("annotations", {}).items():
            if (key, value) == (_STORAGE_CLASS, ""):
                raise SetupError(
                    f"`{key}` is an empty storage class, which takes an existing volume; remove it"
                )
            if fnmatchcase(key, _APP_ARMOR) and value == "unconfined" and not is_shared(key):
                raise SetupError(
                    f"`{key}: {value}` can affect the pod's machine; remove it, or set --share={key}"
                )


def drop_labels(objects: Sequence[Any], is_shared: Callable[..., bool]) -> list[str]:
    """Apply the rules to the objects, and return notes. `is_shared` says whether `--share` has a name."""
    selected = {key for one in objects for key in _list_selected_keys(one)}
    can_ask = any(one["kind"] == "RoleBinding" for one in objects)
    words = _split_words("\n".join(_list_texts(objects))) if can_ask else set()
    dropped: dict[str, set[str]] = {"labels": set(), "annotations": set()}
    for one in objects:
        name, template = one["metadata"]["name"], one.get("spec", {}).get("template", {})
        references = [*_find_values(template, "fieldRef")]
        read = {reference["fieldPath"] for reference in references}
        for metadata in _find_values(one, "metadata"):
            is_pod, annotations = metadata is template.get("metadata"), {**metadata.get("annotations", {})}
            for kind, key in [(field, key) for field in dropped for key in metadata.get(field, {})]:
                is_used = f"metadata.{kind}['{key}']" in read or (
                    kind == "labels" and (key in selected or "metadata.labels" in read)
                )
                is_own = kind == "annotations" and any(fnmatchcase(key, own) for own in _OWN_ANNOTATIONS)
                if not (
                    is_shared(kind, f"{name}.{kind}", key) or (is_pod and is_used) or is_own or key in words
                ):
                    del metadata[kind][key]
                    dropped[kind].add(key)
            if is_pod and "metadata.annotations" in read and annotations != metadata.get("annotations", {}):
                _redirect_to_copy(references, metadata, annotations)
    return [
        f"the {kind} {', '.join(keys)} are dropped, because programs outside the run could act on them; "
        f"keep them with --share={kind}, or one with --share=KEY"
        for kind, found in dropped.items()
        if (keys := sorted(key for key in found if not key.startswith("helm.sh/hook")))
    ]


def _redirect_to_copy(references: Sequence[Any], metadata: Any, annotations: Any) -> None:
    lines = (f"{key}={json.dumps(annotations[key], ensure_ascii=False)}" for key in sorted(annotations))
    metadata["annotations"][_COPY] = "\n".join(lines)
    for reference in references:
        if reference["fieldPath"] == "metadata.annotations":
            reference["fieldPath"] = f"metadata.annotations['{_COPY}']"


def _list_selected_keys(one: Any) -> Iterator[str]:
    spec = one.get("spec", {})
    if one["kind"] == "Service":
        yield from spec.get("selector", {})
    for name in ("matchLabels", "matchLabelKeys", "mismatchLabelKeys"):
        for keys in _find_values(spec, name):
            yield from keys
    for expressions in _find_values(spec, "matchExpressions"):
        yield from (expression["key"] for expression in expressions)


def _split_words(text: str) -> set[str]:
    """Return what could be a key, also in kubectl's `-lKEY` and in a JSONPath, which escapes dots."""
    text = re.sub(r"\\+\.", ".", text)
    return {
        *re.findall(r"[\w./-]+", text),
        *re.findall(r"(?:\B-l|\.labels\.|\.annotations\.)([\w./-]+)", text),
    }


def _list_texts(objects: Sequence[Any]) -> Iterator[str]:
    for one in objects:
        if one["kind"] in ("ConfigMap", "Secret"):
            yield from variables.decode_data(one).values()
        elif template := one.get("spec", {}).get("template"):
            for container in pods.list_containers(template["spec"]):
                values = (variable.get("value", "") for variable in container.get("env", ()))
                commands = (word for command in _find_values(container, "command") for word in command)
                yield from map(str, (*commands, *container.get("args", ()), *values))


def _find_values(value: Any, key: str) -> Iterator[Any]:
    """Yield the mappings and lists that have this key, at any depth."""
    if isinstance(value, dict):
        for name, one in value.items():
            yield from [one] if name == key and isinstance(one, dict | list) else _find_values(one, key)
    elif isinstance(value, list):
        for one in value:
            yield from _find_values(one, key)
