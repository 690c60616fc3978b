"""Describes the conditions of a run, so that only a like run counts as evidence of a fix.

A passing run is like a failed one if only the seed and the program differ in its options, and the same kinds
of fault took effect. A hunt's trials all differ, so only a kept failure can prove their fix.
"""

from __future__ import annotations

import hashlib

import msgspec

from splitbrain.harness.records.spec import IDLE, PYTEST, Spec
from splitbrain.harness.store import Results, TestRecord
from splitbrain.harness.store.commands import has_run_options

_IGNORED = frozenset(
    {"agent", "bug", "image"}  # a fix changes the program
    | {"seed", "origin", "plan_file", "stop_on_violation", "kube_namespace", "helper_image"}
    | {"system", "nodes", "extra"}  # `RunSummary.comparison_key` has what matters of these
)
"""The fields of `Spec` in which like runs may differ. Any other field, also a future one, must be equal."""
_MEASURED = frozenset({"rate", "time_limit", "operation_timeout"})
"""The fields that a set-up may choose, which then differ a little from run to run."""
_DEFAULTS = {
    field.name: field.default if field.default_factory is msgspec.NODEFAULT else field.default_factory()
    for field in msgspec.structs.fields(Spec)
}
_LOAD_SHARE_MIN = 0.75


class Conditions(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True, gc=False):
    """What decides whether a run can show a failure. It is empty in the lines of earlier releases."""

    options: str = ""
    """A hash of the run's options. Defaults are left out, so that a new option keeps earlier hashes valid."""
    faults: tuple[str, ...] = ()
    """The kinds of fault that took effect."""
    load: tuple[float, float] = (0.0, 0.0)
    """The rate and the time limit, if the set-up chose them."""
    was_cut_short: bool = False

    def covers(self, failed: Conditions) -> bool:
        """Return whether this run could have shown the failure of a run with the conditions `failed`."""
        return (
            self.options == failed.options
            and not self.was_cut_short
            and {*self.faults}.issuperset(failed.faults)
            and all(own >= _LOAD_SHARE_MIN * other for own, other in zip(self.load, failed.load, strict=True))
        )


def collect_conditions(test: TestRecord, results: Results) -> Conditions:
    ignored = _IGNORED | _MEASURED if test.capacity else _IGNORED
    if test.workload not in (IDLE, PYTEST) and not has_run_options(test.command):
        ignored -= {"seed"}  # it tells one replayed script from another
    if test.origin is not None and "client" in test.origin.implied:
        ignored |= {"client"}  # its path differs from one checkout to the next
    values = {name: getattr(test, name) for name in _DEFAULTS.keys() - ignored}
    given = {name: value for name, value in values.items() if value != _DEFAULTS[name]}
    return Conditions(
        options=hashlib.sha256(msgspec.json.encode(given, order="sorted")).hexdigest()[:12],
        faults=_list_fired_kinds(results),
        load=(test.rate, test.time_limit) if test.capacity else (0.0, 0.0),
        was_cut_short=any(problem.kind == "interrupted" for problem in results.problems),
    )


def _list_fired_kinds(results: Results) -> tuple[str, ...]:
    details = next((verdict.details for verdict in results.verdicts if verdict.checker == "faults"), {})
    try:
        return tuple(sorted({str(account["fault"]) for account in details.get("faults", ())}))
    except (KeyError, TypeError):  # a user's checker may have that name
        return ()
