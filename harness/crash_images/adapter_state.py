"""Carries what an adapter has learned in the set-up, such as a token, into an image, which has no set-up."""

from __future__ import annotations

import json
from collections.abc import Mapping
from contextlib import suppress
from copy import deepcopy
from typing import Any

from splitbrain.harness.systems.described.system import DescribedSystem
from splitbrain.harness.test import Test
from splitbrain.harness.worlds import Cluster


def copy_plain_attributes(adapter: object) -> dict[str, Any]:
    """Return the attributes that JSON can hold without a change."""
    found = {}
    for name, value in getattr(adapter, "__dict__", {}).items():
        with suppress(TypeError, ValueError):
            if repr(copy := json.loads(json.dumps(value, allow_nan=False))) == repr(value):
                found[name] = copy
    return found


def find_changed_attributes(adapter: object, before: Mapping[str, Any]) -> dict[str, Any]:
    """Return the plain attributes that differ from `before`. The others may be secrets of the environment."""
    now = copy_plain_attributes(adapter)
    return {name: value for name, value in now.items() if name not in before or before[name] != value}


def restore_adapter(test: Test, cluster: Cluster, state: Mapping[str, Any]) -> None:
    """Give a new adapter the recorded one's state: a system file's export, or else its changed attributes."""
    if isinstance(test.system, DescribedSystem):
        test.system.import_state(cluster, test.options, state)
    elif state:
        vars(test.system).update(deepcopy(state))
