"""The one model of a service: a `[service.NAME]` table, or the same keys at the top level of the file."""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from typing import Any

import msgspec

from splitbrain.harness import limits
from splitbrain.harness.systems.described.action_reader import Role, read_actions
from splitbrain.harness.systems.described.actions import Action, Request
from splitbrain.harness.systems.described.commands import COMMAND_PLACEHOLDERS, split_command
from splitbrain.harness.systems.described.reading import Count, Port, Reader, Text
from splitbrain.harness.systems.described.templates import format_value, list_placeholders
from splitbrain.harness.worlds.services import RestartPolicy, name_replicas, parse_restart_policy

KEYS_OF_CONTAINERS = (
    "ready",
    "after_start",
    "port",
    "survives",
    "unless",
    "loses",
    "third_party",
    "stop_signal",
)
"""The keys of a service that Compose or Kubernetes starts."""
_KEYS_OF_JOBS = ("prepare", "setup", "env", "user")
_STOP_SIGNALS = ("SIGTERM", "SIGINT", "SIGQUIT", "SIGHUP", "SIGUSR1", "SIGUSR2", "SIGWINCH")


class ServiceKeys(msgspec.Struct):
    """The keys that both levels have."""

    preset: str | None = None
    command: str | None = None
    first_command: str | None = None
    arguments: str | None = None
    prepare: Any = None
    ready: Any = None
    after_start: Any = None
    restart: str | None = None
    env: dict[str, Text] = {}
    user: str | None = None
    grace: str | float | None = None
    stop_signal: str | None = None
    port: Port | None = None
    third_party: bool = False


class _TableKeys(ServiceKeys):
    setup: Any = None
    """The name of `prepare` in earlier releases."""
    replicas: Count = 1
    survives: Any = None
    unless: Any = None
    loses: Any = None
    """`guarantees` reads these three."""


@dataclass(frozen=True, kw_only=True)
class Service:
    """A program with replicas, or a job that runs once. Its texts still have their placeholders."""

    name: str = ""
    """Empty for the top level, whose replicas are the nodes of the run."""
    hosts: Sequence[str] = ()
    """The names of its replicas, if the file sets their number."""
    preset: str | None = None
    command: Sequence[str] = ()
    first_command: Sequence[str] = ()
    prepare: Sequence[Action] = ()
    ready: Sequence[Action] = ()
    after_start: Sequence[Action] = ()
    restart: RestartPolicy | None = None
    env: Mapping[str, str] = field(default_factory=dict)
    user: str | None = None
    grace_seconds: float = 10.0
    stop_signal: str | None = None
    """A name such as "SIGINT". None leaves it to the world."""
    port: int | None = None
    """Its own port. The replicas that get the requests listen on the file's."""
    is_third_party: bool = False
    """Whether it is another project's program, such as an application's database."""

    @property
    def is_job(self) -> bool:
        return bool(self.name and self.prepare and not self.command)

    @property
    def words(self) -> Sequence[str]:
        """The arguments and the variables' values with which its replicas start."""
        return (*self.command, *self.first_command, *self.env.values())

    def format_key(self, key: str) -> str:
        """Return the full name of one of its keys, such as "service.db.ready"."""
        return f"service.{self.name}.{key}" if self.name else key


def read_top_service(reader: Reader) -> Service:
    """Read the service whose keys are at the top level. It may have no `command`."""
    given = msgspec.structs.replace(reader.read_top(ServiceKeys), port=None)
    return _read_keys(reader, Service(), given, "prepare")


def read_service(reader: Reader, name: str, table: object) -> Service:
    """Read a `[service.NAME]`. The top level has defaults, such as `env` and `restart`."""
    key, top = f"service.{name}", reader.read_top(ServiceKeys)
    given = reader.convert(table, _TableKeys, f"{key}.")
    assert isinstance(table, dict)
    if source := next((one for one in ("compose", "manifests") if one in reader.content), None):
        for extra in (one for one in table if one not in KEYS_OF_CONTAINERS):
            allowed = ", ".join(KEYS_OF_CONTAINERS)
            why = f"it cannot be combined with `{source}`, which starts the service; it may have {allowed}"
            raise reader.fail(f"{key}.{extra}", why)
        return _read_keys(reader, Service(name=name), given, "prepare")
    if not re.fullmatch(r"(?!(hosts|localhost)$)[A-Za-z][\w-]{0,39}", name, re.ASCII):
        raise reader.fail(key, "this cannot be a host's name; use one like api or mail-worker")
    if given.setup is not None and given.prepare is not None:
        raise reader.fail(f"{key}.setup", "it is another name for `prepare`; put both into one list")
    if given.command is None:
        if given.setup is None and given.prepare is None:
            raise reader.fail(key, "it needs `command`, or `prepare` if it is a job that runs once")
        for extra in (one for one in table if one not in _KEYS_OF_JOBS):
            why = "a service without `command` is a job that runs once; remove this, or add a `command`"
            raise reader.fail(f"{key}.{extra}", why)
    limits.NODES.check(given.replicas, f"{reader.file}: {key}.replicas")
    given = msgspec.structs.replace(
        given,
        prepare=given.prepare if given.setup is None else given.setup,
        restart=top.restart if given.restart is None else given.restart,
        env=top.env | given.env,
        user=given.user or top.user,
        stop_signal=top.stop_signal if given.stop_signal is None else given.stop_signal,
        grace=top.grace if given.grace is None else given.grace,
    )
    named = Service(name=name, hosts=name_replicas(name, given.replicas))
    return _read_keys(reader, named, given, "prepare" if given.setup is None else "setup")


def list_join_names(content: Mapping[str, Any]) -> list[str]:
    """Return the names that `[membership] join` saves for the node that joins."""
    membership = content.get("membership")
    return [*_iter_saved_names(membership.get("join"))] if isinstance(membership, dict) else []


def _iter_saved_names(actions: object) -> Iterator[str]:
    for one in actions if isinstance(actions, list) else [actions]:
        if isinstance(one, dict) and isinstance(one.get("save"), dict):
            yield from one["save"]


def read_restart_policy(reader: Reader, text: str | None, key: str) -> RestartPolicy | None:
    try:
        return None if text is None else parse_restart_policy(text)
    except ValueError as error:
        raise reader.fail(key, str(error)) from error


def read_stop_signal(reader: Reader, text: str | None, key: str) -> str | None:
    if text is None:
        return None
    if (name := "SIG" + text.upper().removeprefix("SIG")) not in _STOP_SIGNALS:
        raise reader.fail(key, f"must be one of {', '.join(_STOP_SIGNALS)}, not {text!r}")
    return name


def _read_keys(reader: Reader, service: Service, given: ServiceKeys, prepare_key: str) -> Service:
    key, joined = service.format_key, list_join_names(reader.content)
    env = {variable: format_value(value) for variable, value in given.env.items()}
    for variable in (one for one in env if not re.fullmatch(r"[^=\0-][^=\0]*", one)):
        raise reader.fail(key("env"), f"{variable!r} cannot be the name of a variable")
    port = given.port or reader.content.get("port")
    role = Role(rare_values=joined, has_result=False, port=given.port, env=env, user=given.user)

    def read(name: str, actions: object, role: Role) -> Sequence[Action]:
        return () if actions is None else read_actions(reader, actions, key(name), role)

    def check_placeholders(name: str, text: str) -> None:
        named = (*reader.content.get("service", ()), *reader.content.get("settings", ()))
        known = (*COMMAND_PLACEHOLDERS, *named, *reader.shared_names, *joined)
        reader.check_placeholders(text, known, key(name))
        if port is None and "port" in _list_names(text):
            raise reader.fail(key(name), "it uses {port}, so the file needs a `port`")

    def split(name: str, text: str | None, extra: Sequence[str] = ()) -> Sequence[str]:
        check_placeholders(name, text or "")
        is_local = "image" not in reader.content
        return () if text is None else [*split_command(reader, text, key(name), is_local=is_local), *extra]

    unsaved = {*_iter_saved_names(given.prepare)}
    early_env = {variable: text for variable, text in env.items() if unsaved.isdisjoint(_list_names(text))}
    prepare = read(prepare_key, given.prepare, replace(role, env=early_env, shares=True, precedes_setup=True))
    check_placeholders("env", " ".join(env.values()))
    ready_role = replace(role, has_result=True, keys=("equals",), precedes_setup=True)
    arguments = split("arguments", given.arguments or None)
    service = replace(
        service,
        preset=given.preset,
        command=split("command", given.command, arguments),
        first_command=split("first_command", given.first_command, arguments),
        prepare=prepare,
        ready=read("ready", given.ready, ready_role),
        after_start=read("after_start", given.after_start, role),
        restart=read_restart_policy(reader, given.restart, key("restart")),
        env=env,
        user=given.user,
        stop_signal=read_stop_signal(reader, given.stop_signal, key("stop_signal")),
        port=given.port,
        is_third_party=given.third_party,
    )
    if given.grace is not None:
        service = replace(service, grace_seconds=reader.read_seconds(given.grace, key("grace")))
    for action in prepare:
        if isinstance(action, Request) and not (action.service or service.is_job):
            why = "the replica has not started yet; send it to another `service`, or use `after_start`"
            raise reader.fail(action.place.removeprefix(f"{reader.file}: "), why)
    return service


def _list_names(text: str) -> list[str]:
    return [match[2] for match in list_placeholders(text) if not match[1]]
