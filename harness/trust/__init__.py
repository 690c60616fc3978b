"""Decides what a stored run, a scenario or a night's record may do without `--trust` (docs/security.md).

Rules
-----
1. A `module:Class` is imported only if it is one of the user's own adapters (`modules`).
2. The file names no command, plan file, image, container or host.
3. Its settings are plain values that name no command, file or address (`settings`).

The commands call these checks before they build a test from the file. The Python API does not, because its
caller is already code.
"""

from splitbrain.harness.trust.checks import (
    TrustRequired,
    check_component_is_allowed,
    check_nemeses_are_allowed,
    check_run_is_allowed,
    list_trust_flag_if_required,
)

__all__ = [
    "TrustRequired",
    "check_component_is_allowed",
    "check_nemeses_are_allowed",
    "check_run_is_allowed",
    "list_trust_flag_if_required",
]
