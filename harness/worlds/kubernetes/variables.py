"""Computes a container's variables as the kubelet does."""

from __future__ import annotations

import base64
import re
from collections.abc import Callable, Iterator, Mapping
from functools import cache
from http import HTTPStatus
from typing import Any

from splitbrain.harness.support.secrecy import note_secrets, note_variables
from splitbrain.harness.worlds.kubernetes import pods
from splitbrain.harness.worlds.kubernetes.api import Api, ApiError

_REFERENCE = re.compile(r"\$(?:\$|\(([^)]*)\))")


def compute_variables(pod: Any, container: Any, find_object: Callable[[str, str], Any]) -> dict[str, str]:
    """Return the variables of a container of a pod or template. What only the kubelet knows is left out.

    `find_object` gets "secrets" or "configmaps" and a name, and returns that object or else {}.
    """
    found: dict[str, str] = {}
    for source in container.get("envFrom", ()):
        for resource, reference in list_references(source):
            data = decode_data(find_object(resource, reference["name"]))
            found |= {source.get("prefix", "") + key: value for key, value in data.items()}
    for variable in container.get("env", ()):
        name, source = variable["name"], variable.get("valueFrom", {})
        if not source:
            found[name] = _expand(str(variable.get("value", "")), found)
        elif "fieldRef" in source and (value := _read_field(pod, source["fieldRef"]["fieldPath"])):
            found[name] = value
        for resource, reference in list_references(source):
            if reference["key"] in (data := decode_data(find_object(resource, reference["name"]))):
                found[name] = data[reference["key"]]
    note_variables(found)
    return found


def fetch_variables(api: Api, pod: Any) -> dict[str, str]:
    """Return the variables of a running pod's main container. Raises ApiError."""

    @cache
    def fetch_object(resource: str, name: str) -> Any:
        try:
            return api.request("GET", f"{resource}/{name}")
        except ApiError as error:
            if error.status == HTTPStatus.NOT_FOUND:
                return {}
            raise

    return compute_variables(pod, pods.get_main_container(pod), fetch_object)


def list_references(source: Any) -> Iterator[tuple[str, Any]]:
    """Yield the resource and the reference, if a `valueFrom` or `envFrom` names a Secret or a ConfigMap."""
    for kind in ("secret", "configMap"):
        if reference := source.get(f"{kind}KeyRef") or source.get(f"{kind}Ref"):
            yield f"{kind.lower()}s", reference


def decode_data(one: Any) -> dict[str, str]:
    """Return the texts of a Secret or a ConfigMap. All outputs hide the secrets among them from now on."""
    data = one.get("data", {})
    if one.get("kind") == "Secret":
        data = {key: base64.b64decode(value).decode(errors="replace") for key, value in data.items()}
    texts = {key: str(value) for key, value in {**data, **one.get("stringData", {})}.items()}
    note_variables(texts)
    note_secrets(texts.values() if one.get("kind") == "Secret" else ())
    return texts


def _expand(text: str, known: Mapping[str, str]) -> str:
    """Replace `$(NAME)` by a known variable, and `$$` by `$`."""
    return _REFERENCE.sub(lambda match: "$" if match[1] is None else known.get(match[1], match[0]), text)


def _read_field(pod: Any, path: str) -> str | None:
    path, _, key = path.removesuffix("']").partition("['")
    value = pod
    for name in filter(None, [*path.split("."), key]):
        value = value.get(name) if isinstance(value, dict) else None
    return value if isinstance(value, str) else None
