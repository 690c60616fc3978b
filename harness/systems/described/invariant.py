"""The tables `[operations]` and `[checks]` of a system file, which state an application's own invariant.

`checkers.invariant` judges the checks, and `workloads.invariant` repeats them. Once all hold, the time
`within` is spent on up to five operations a second, whose errors are judged. If work had lagged, the run also
waits for that time without operations. A backlog from the faults passes if it is worked off during these
checks. A clock that a heal has set back extends the deadline like any skew, because a job that one node
schedules is due later on another.

If a listing lacks IDs, more operations test whether it can grow. One that cannot may be a page, and makes the
run `unknown`.

For JSON lines, `value = "*.id?"` lets an empty response have no rows.
"""

from __future__ import annotations

import re
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, replace
from typing import Any, Literal

import msgspec

from splitbrain.harness.records.options import Options
from splitbrain.harness.systems.declared import describe_origin
from splitbrain.harness.systems.described.action_reader import OK_STATUSES, ActionKeys, Role, read_actions
from splitbrain.harness.systems.described.actions import Action, Command, Request, has_placeholder
from splitbrain.harness.systems.described.credentials import Credentials
from splitbrain.harness.systems.described.reading import Names, Reader

Expectation = Literal["nothing", "exactly once", "at least once", "at most once", "any number", "growth"]

_EXPECTATIONS: Mapping[str, Expectation] = {
    "exactly_once": "exactly once",
    "at_least_once": "at least once",
    "at_most_once": "at most once",
    "grows": "growth",
}
_OPERATION = Role(
    values=("id",), rare_values=("group",), keys=("conflict",), has_result=False, ok=(*OK_STATUSES, 202)
)
READ_ONLY_REMEDY = (
    "if the service only answers reads, keep just the keys that start it, and assert on its responses in "
    "pytest, with the `cluster` fixture"
)
_NAME = re.compile(r"\w[\w -]{0,59}")


@dataclass(frozen=True, slots=True)
class Check:
    """A final check, whose last action returns the rows."""

    expect: Expectation
    operations: Sequence[str] = ()
    """The operations whose IDs it lists."""
    actions: Sequence[Action] = ()
    gone: Sequence[str] = ()
    """The deletions that take an ID out of the listing."""
    every_replica: bool = False

    def list_replicas(self, options: Options) -> Sequence[str]:
        """Return the hosts that must each pass the check. There are none if any node may answer."""
        if not self.every_replica:
            return ()
        service = self.actions[-1].service
        return options.list_replicas(service) if service else options.client_nodes

    def address_actions(self, replica: str) -> Sequence[Action]:
        """Return the actions for one replica, so that no proxy, redirect or running peer answers for it."""
        service = self.actions[-1].service
        return [
            replace(action, service=replica) if action.service == service else action
            for action in self.actions
        ]

    def describe(self) -> str:
        """Return what the check requires, as the rest of a sentence that begins with its name."""
        deletions = " or ".join(self.gone)
        if self.expect in ("nothing", "growth"):
            text = "grows" if self.expect == "growth" else "returns nothing"
        elif self.expect == "any number":
            text = f"lists no ID that {deletions} has deleted"
        else:
            text = f"lists each {' and '.join(self.operations)} {self.expect}"
            if deletions:
                text += f", but none that {deletions} has deleted"
        return f"{text}, and is the same on every replica" if self.every_replica else text


@dataclass(frozen=True, slots=True)
class Deletion:
    """An operation whose `{id}` is one that the operation `creator` has sent before."""

    creator: str
    actions: Sequence[Action]


@dataclass(frozen=True, slots=True)
class Invariant:
    """What the workload `invariant` sends, and what must hold afterwards."""

    operations: Mapping[str, Sequence[Action]]
    """The operations that get a new ID."""
    checks: Mapping[str, Check]
    within_seconds: float
    """How long the application may take for its next visible step."""
    credentials: Credentials = field(default_factory=Credentials)
    file: str = ""
    load: Command | None = None
    """A script that sends requests of its own."""
    within_origin: str = ""
    is_within_given: bool = True
    """False if `within_seconds` is only a default, and so no promise."""
    deletions: Mapping[str, Deletion] = field(default_factory=dict)

    @property
    def submissions(self) -> Mapping[str, Sequence[Action]]:
        """The actions of the operations and of the deletions."""
        return {**self.operations, **{name: deletion.actions for name, deletion in self.deletions.items()}}

    def list_grouped_operations(self) -> list[str]:
        """Return the operations that send `{group}`."""
        return [name for name, some in self.operations.items() if has_placeholder(some, "group")]

    def list_writing_operations(self) -> list[str]:
        """Return the operations that should have an effect: all but plain reads, which send no `{id}`."""
        return [
            name
            for name, some in self.operations.items()
            if has_placeholder(some, "id")
            or not all(isinstance(one, Request) and one.method in ("GET", "HEAD") for one in some)
        ]

    def describe(self) -> str:
        """Return the promise as one sentence."""
        return "In the end, " + "; ".join(
            f"“{name}” {check.describe()}" for name, check in self.checks.items()
        )


class _Check(msgspec.Struct, forbid_unknown_fields=True):
    exactly_once: str | list[str] | None = None
    at_least_once: str | list[str] | None = None
    at_most_once: str | list[str] | None = None
    grows: bool = False
    gone: Names | None = None
    every_replica: bool = False


def read_invariant(
    reader: Reader, operations: Mapping[str, Any], checks: Mapping[str, Any], load: object
) -> Invariant | None:
    """Return the invariant, or None if the file has none of its keys."""
    if not operations and not checks and load is None:
        return None
    named = {name: table for name, table in checks.items() if name != "within"}
    for key, tables, example in (
        ("operations", operations, 'order = { request = "POST /orders/{id}" }'),
        ("checks", named, 'shipped = { request = "GET /unshipped" }'),
    ):
        if not tables and (key == "checks" or load is None):
            raise reader.fail(key, f"an invariant needs at least one, as in {example}; {READ_ONLY_REMEDY}")
        for name, table in tables.items():
            if not _NAME.fullmatch(name):
                raise reader.fail(key, f"{name!r} is no name; use up to 60 letters, digits, - and _")
            if not (table and isinstance(table, str | dict | list)):
                raise reader.fail(f"{key}.{name}", f"must be a table, as in {example}")
    key = "checks.within" if "within" in checks else "recovery"
    if (within := reader.read_seconds(checks.get("within", reader.content.get("recovery", "20s")), key)) <= 0:
        raise reader.fail(key, 'the checks need some time, such as "5s"')
    sent, deletions = _read_operations(reader, operations)
    final = {
        name: _read_check(reader, f"checks.{name}", table, sent, deletions) for name, table in named.items()
    }
    for name, deletion in deletions.items():
        if not any(name in check.gone for check in final.values()):
            remedy = f'add gone = "{name}" to one that lists the IDs of {deletion.creator}'
            raise reader.fail(f"operations.{name}", f"no check looks for the IDs that it deletes; {remedy}")
    creating = {name: actions for name, actions in sent.items() if name not in deletions}
    is_given = "within" in checks  # `recovery` bounds the return of the service, and not its background work
    origin = describe_origin(key, is_given=is_given or "recovery" in reader.content)
    script = None if load is None else _read_load(reader, load, final)
    return Invariant(
        creating, final, within, reader.credentials, reader.file, script, origin, is_given, deletions
    )


def _split_own_keys(
    reader: Reader, key: str, given: object, names: Sequence[str]
) -> tuple[dict[str, Any], list[Any]]:
    """Return the keys that are about a whole operation or check, and its actions without them."""
    *earlier, last = given if isinstance(given, list) else [given]
    for number, table in enumerate(earlier, 1):
        if isinstance(table, dict) and (misplaced := table.keys() & names):
            raise reader.fail(f"{key}[{number}].{min(misplaced)}", "move it to the last action of the list")
    if not isinstance(last, dict):
        return {}, [*earlier, last]
    place = f"{key}[{len(earlier) + 1}]" if earlier else key
    reader.check_keys(last, (*names, *ActionKeys.__struct_fields__), f"{place}.")
    action = {name: value for name, value in last.items() if name not in names}
    return {name: last[name] for name in last.keys() & names}, [*earlier, action]


def _read_operations(
    reader: Reader, tables: Mapping[str, Any]
) -> tuple[dict[str, list[Action]], dict[str, Deletion]]:
    """Return the actions of all operations, and those operations that delete."""
    sent, deletions = {}, {}
    for name, table in tables.items():
        own, actions = _split_own_keys(reader, f"operations.{name}", table, ["deletes"])
        sent[name] = read_actions(reader, actions, f"operations.{name}", _OPERATION)
        if own:
            deletions[name] = Deletion(own["deletes"], sent[name])
    creators = [name for name in sent if name not in deletions]
    for name, deletion in deletions.items():
        if deletion.creator not in creators:
            known = f"there are {', '.join(creators)}" if creators else "add one without `deletes`"
            why = f"it must name one operation that creates IDs, not {deletion.creator!r}; {known}"
            raise reader.fail(f"operations.{name}.deletes", why)
        for sender in (deletion.creator, name):
            if not has_placeholder(sent[sender], "id"):
                why = f"{name} deletes the IDs of {deletion.creator}, so both must send {{id}}"
                raise reader.fail(f"operations.{sender}", why)
    return sent, deletions


def _read_load(reader: Reader, given: object, checks: Mapping[str, Check]) -> Command:
    if isinstance(given, list) or (isinstance(given, dict) and given.keys() & {"request", "call"}):
        raise reader.fail("load", "it is one command; write requests and calls under [operations]")
    if isinstance(given, dict):
        reader.check_keys(given, ("command", "service", "port"), "load.")
    [command] = read_actions(reader, given, "load", Role(is_local=True))
    assert isinstance(command, Command)
    if command.service and "manifests" in reader.content:
        raise reader.fail(
            "load.service", "Kubernetes cannot stop a command; remove it, to run the script here"
        )
    if not any(one.expect == "growth" for one in checks.values()):
        reader.warn("load", "no check shows that it has an effect; add one with `grows = true`")
    return command


def _read_check(
    reader: Reader,
    key: str,
    given: object,
    operations: Mapping[str, Sequence[Action]],
    deletions: Mapping[str, Deletion],
) -> Check:
    """Read a check. In a list of actions, the last one says what is expected."""
    own, tables = _split_own_keys(reader, key, given, _Check.__struct_fields__)
    keys = reader.convert(own, _Check, f"{key}.")
    expect, listed = _read_expectation(reader, key, own, operations)
    for name, deletion in deletions.items():
        if name in listed and deletion.creator in listed:
            why = f"{name} and {deletion.creator} send the same IDs; write a check for each"
            raise reader.fail(key, f'{why}, or gone = "{name}" if it takes them out of this listing')
    gone = [keys.gone] if isinstance(keys.gone, str) else keys.gone or []
    for name in gone:
        if name not in deletions:
            remedy = f"there are {', '.join(deletions)}" if deletions else 'give one deletes = "OPERATION"'
            raise reader.fail(f"{key}.gone", f"{name!r} is no operation that deletes; {remedy}")
        if expect != "nothing" and (creator := deletions[name].creator) not in listed:
            why = f"{name} deletes the IDs of {creator}, which this check does not list; write two checks"
            raise reader.fail(f"{key}.gone", why)
    if gone and expect == "nothing":
        expect, listed = "any number", [*dict.fromkeys(deletions[name].creator for name in gone)]
    actions = read_actions(reader, tables, key, Role(keys=("next",)))
    return Check(expect, listed, actions, gone, keys.every_replica)


def _read_expectation(
    reader: Reader, key: str, table: Mapping[str, Any], operations: Mapping[str, Sequence[Action]]
) -> tuple[Expectation, list[str]]:
    if not (words := [word for word in _EXPECTATIONS if table.get(word, False) is not False]):
        return "nothing", []
    word, *others = words
    if others:
        raise reader.fail(key, f"it has both {word} and {others[0]}; remove one, or write two checks")
    if word == "grows":
        return "growth", []
    names = [table[word]] if isinstance(table[word], str) else table[word]
    for name in names or [""]:
        if name not in operations:
            known = f"there are {', '.join(operations)}" if operations else "the IDs of `load` are unknown"
            raise reader.fail(f"{key}.{word}", f"no operation {name!r}; {known}")
        if not has_placeholder(operations[name], "id"):
            raise reader.fail(f"operations.{name}", f"{key} lists its IDs, so it must send {{id}}")
    return _EXPECTATIONS[word], names
