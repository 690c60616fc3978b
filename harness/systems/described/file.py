"""The format of a system file. Reading one validates all of it, so that no mistake shows first in a run."""

from __future__ import annotations

import os
import re
import shlex
import tomllib
import unicodedata
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from difflib import get_close_matches
from functools import partial
from itertools import pairwise
from pathlib import Path
from typing import Annotated, Any, Literal, TypeVar

import msgspec

from splitbrain.harness import limits
from splitbrain.harness.durations import convert_to_seconds
from splitbrain.harness.systems import Exemption, Promise
from splitbrain.harness.systems.described.credentials import Credentials, collect_credentials
from splitbrain.harness.systems.described.invariant import Invariant, InvariantReader
from splitbrain.harness.systems.described.request import Meaning as Meaning
from splitbrain.harness.systems.described.request import Request as Request
from splitbrain.harness.systems.described.request import Rule as Rule
from splitbrain.harness.systems.described.templates import FILTERS, fill_placeholders, list_placeholders
from splitbrain.harness.systems.described.templates import PLACEHOLDER as PLACEHOLDER
from splitbrain.harness.systems.described.templates import format_value as format_value
from splitbrain.harness.systems.log_patterns import LogPatterns, compile_patterns
from splitbrain.harness.text_files import InvalidToml, UnsupportedEncoding, parse_toml, read_text
from splitbrain.harness.worlds.services import ALL_SERVICES, name_replicas

_Table = TypeVar("_Table", bound=msgspec.Struct)

ARGUMENTS: Mapping[str, Sequence[str]] = {
    "read": ("key",),
    "write": ("key", "value"),
    "cas": ("key", "old", "new"),
    "create": ("key", "new"),
    "delete": ("key",),
    "scan": ("prefix",),
    "add": ("key", "amount"),
    "read_counter_value": ("key",),
    "generate_unique_id": ("name",),
    "enqueue": ("queue", "element"),
    "dequeue": ("queue",),
    "execute_one_shot_transaction": ("micros",),
}
"""The requests that `[http]` may have, with their placeholders. `create` is a `cas` of a missing key."""

REQUESTS_BY_WORKLOAD: Mapping[str, Sequence[str]] = {
    "register": ("read", "write"),
    "set": ("write", "scan"),
    "counter": ("add", "read_counter_value"),
    "ids": ("generate_unique_id",),
    "queue": ("enqueue", "dequeue"),
    "append": ("execute_one_shot_transaction",),
    "wr": ("execute_one_shot_transaction",),
}

COMMAND_PLACEHOLDERS = ("node", "number", "address", "port", "data", "nodes", "addresses", "first", "here")

_Responses = int | str | list[int | str]
_Text = str | int | float | bool
_Port = Annotated[int, msgspec.Meta(ge=1, le=65535)]
_Count = Annotated[int, msgspec.Meta(ge=1)]
_Names = str | Annotated[list[str], msgspec.Meta(min_length=1)]
_Fault = Literal["crash", "power cut"]

_SCRIPT_SUFFIXES = (
    ".js",
    ".mjs",
    ".cjs",
    ".ts",
    ".py",
    ".rb",
    ".php",
    ".sh",
    ".exs",
    ".jar",
    ".java",
    ".dll",
)
_QUOTED = re.compile(r"""\\.|'[^']*'|"(?:[^"\\]|\\.)*["]""", re.DOTALL)
_SHELL_OPERATOR = re.compile(r"\|[|&]?|&&?|;|<+|[0-9&]?>>?(?:&[0-9]|[\w{}-]*[./]\S*)?")
_UNUSUAL_SPACE = re.compile(r"[^\S\x00-\x7f]|[\u200b\u2060\ufeff]")
_CODE_OPTION = re.compile(r"-[A-Za-z]*[ce]")
"""An option whose argument is usually a command itself, as in `sh -c` and `psql -Atc`."""
_COMMANDS_OF_FIRST_FORMAT = ("command", "client")
"""The keys in which release 0.2.0 passed a shell's operator on. A program may take or ignore that word."""
_OK_STATUSES = (200, 201, 204)
_ONLY_FOR: Mapping[str, Sequence[str]] = {
    "missing": ("read", "delete", "scan", "read_counter_value", "dequeue"),
    "mismatch": ("cas", "create"),
    "next": ("scan",),
}
_CONFLICTS = (
    *((key, "service", "remove one") for key in ("command", "compose", "image")),
    *((key, "manifests", "remove one") for key in ("command", "compose", "service")),
    ("grace", "manifests", "set `terminationGracePeriodSeconds` in the pods"),
    *((key, "service", "set a service's `replicas`") for key in ("nodes", "hunt.nodes")),
    ("http.via", "requests_to", "remove it"),
    ("grace", "compose", "set `stop_grace_period` in the Compose file"),
)
_OPTIONAL_ARGUMENTS = {"generate_unique_id": "name", "add": "amount"}
"""Counters only ever add 1, and a system may have a single generator."""


class InvalidSystemFile(Exception):
    """A system file has a mistake. The message names the file, the key and the remedy."""


class _File(msgspec.Struct, forbid_unknown_fields=True):
    name: str | None = None
    command: str | None = None
    image: str | None = None
    nodes: _Count = 3
    compose: str | list[str] | None = None
    manifests: str | list[str] | None = None
    share: list[str] | None = None
    egress: Literal["allow", "deny"] | None = None
    services: list[str] | None = None
    requests_to: _Names | None = None
    service: dict[str, Any] = {}
    grace: str | float = "10s"
    port: _Port | None = None
    tls: bool | list[str] = False
    client: str | None = None
    assertions: bool = False
    promises: list[str] | dict[str, Any] = []
    failover: str | float = "4s"
    recovery: str | float = "20s"
    http: dict[str, Any] = {}
    operations: dict[str, Any] = {}
    checks: dict[str, Any] = {}
    leader: dict[str, Any] | None = None
    maintenance: dict[str, Any] = {}
    settings: dict[str, Any] = {}
    hunt: dict[str, Any] = {}
    logs: dict[str, Any] = {}


class _Service(msgspec.Struct, forbid_unknown_fields=True):
    command: str
    setup: str | None = None
    ready: str | None = None
    replicas: _Count = 1
    port: _Port | None = None
    user: str | None = None
    env: dict[str, _Text] = {}
    grace: str | float | None = None


class _SharedRules(msgspec.Struct, forbid_unknown_fields=True):
    fail: _Responses = []
    redirect: _Responses = []
    headers: dict[str, str] = {}
    via: str | None = None


class _Request(msgspec.Struct, forbid_unknown_fields=True):
    request: str
    body: str = ""
    headers: dict[str, str] = {}
    ok: _Responses | None = None
    missing: _Responses = []
    mismatch: _Responses = []
    conflict: _Responses = []
    fail: _Responses = []
    redirect: _Responses = []
    value: str | None = None
    decode: list[Literal["base64", "json"]] = []
    equals: _Text | None = None
    next: str | None = None


class _Promise(msgspec.Struct, forbid_unknown_fields=True):
    model: str | None = None
    sentence: str | None = None
    staleness: str | float | None = None
    unless: _Fault | None = None


class HuntTable(msgspec.Struct, forbid_unknown_fields=True):
    """The `[hunt]` table. Its keys are those of `SearchSpace`."""

    nodes: list[_Count] = []
    events: dict[str, str] = {}
    moments: dict[str, str] = {}


@dataclass(frozen=True, slots=True)
class Service:
    """A `[service.NAME]` table. Its commands and variables still have their placeholders."""

    place: str
    hosts: Sequence[str]
    """The names of its replicas."""
    command: Sequence[str]
    setup: Sequence[str]
    ready: Sequence[str]
    port: int | None
    user: str | None
    env: Mapping[str, str]
    grace_seconds: float
    credentials: Credentials


@dataclass(frozen=True)
class Description:
    """The validated contents of a system file."""

    file: str = ""
    name: str = "compose"
    command: Sequence[str] | None = None
    nodes: int = 3
    port: int | None = None
    via: str | None = None
    """A proxy that passes each request on to the client's own node. Any other `via` is in `requests_to`."""
    promises: Mapping[str, Promise] = field(default_factory=dict)
    failover_seconds: float = 4.0
    recovery_seconds: float = 20.0
    requests: Mapping[str, Request] = field(default_factory=dict)
    leader: Request | None = None
    maintenance: Mapping[str, Request] = field(default_factory=dict)
    settings: Mapping[str, Sequence[str]] = field(default_factory=dict)
    """The values of each setting. The first is the default."""
    hunt: HuntTable = field(default_factory=HuntTable)
    options: Mapping[str, Any] = field(default_factory=dict)
    """The run options that the file implies, such as `compose`, by name."""
    logs: LogPatterns | None = None
    requests_to: Sequence[str] = ()
    """The services or replicas that get the requests. If empty, all nodes do."""
    services: Mapping[str, Service] = field(default_factory=dict)
    """The services that have a command, in the order in which they start."""
    node_names: Sequence[str] = ()
    """Those of their replicas that get faults."""
    grace_seconds: float = 10.0
    invariant: Invariant | None = None
    credentials: Credentials = field(default_factory=Credentials)
    is_application: bool = False
    """Whether the nodes may be unlike services. A proxy in `via` alone does not make them so."""
    warnings: Sequence[str] = ()
    """The likely mistakes that do not keep the file from running."""


def _are_unlike_services(services: Mapping[str, Service], nodes: Sequence[str], via: str | None) -> bool:
    """Return whether `via` is one of the nodes, and no two of the others run the same program."""
    if via is None or via not in services or services[via].hosts[0] not in nodes:
        return False
    others = [one for name, one in services.items() if name != via]
    programs = [tuple(one.command[:1]) for one in others for host in one.hosts if host in nodes]
    return 1 < len(programs) == len(set(programs))


def read_description(file: str) -> Description:
    """Read and validate a system file. Raises InvalidSystemFile."""
    try:
        text = read_text(Path(file), replace(limits.PLAN_SIZE, subject="the system file"))
        content = parse_toml(text, file, "a system file is TOML; give a Compose file as --compose")
        if "settings" in content:  # the version 3.10 is not 3.1
            as_typed = tomllib.loads(text, parse_float=lambda number: number.replace("_", ""))
            content["settings"] = as_typed["settings"]
        return _Reader(file, collect_credentials(content)).read(content)
    except OSError as error:
        raise InvalidSystemFile(f"{file}: {error.strerror}; `splitbrain init` writes an example") from error
    except (InvalidToml, UnsupportedEncoding, limits.LimitExceeded, limits.InvalidSetting) as error:
        raise InvalidSystemFile(str(error)) from error


class _Reader:
    """Converts the TOML of one file. Relative paths in it start at the file's directory."""

    def __init__(self, file: str, credentials: Credentials) -> None:
        self._credentials = credentials
        self._file = file
        self._directory = os.path.dirname(file)
        self._warnings: list[str] = []

    def read(self, content: dict[str, Any]) -> Description:
        top = self._convert(content, _File, "")
        self._check_combinations(content)
        is_request = {key: isinstance(item, dict) and key != "headers" for key, item in top.http.items()}
        known = (*ARGUMENTS, *_SharedRules.__struct_fields__)
        self._check_keys(top.http, known, "http.")
        for key in (key for key in top.http if key in ARGUMENTS and not is_request[key]):
            raise self._fail(f"http.{key}", 'must be a table, as in { request = "GET /keys/{key}" }')
        shared = self._convert(
            {k: v for k, v in top.http.items() if not is_request[k]}, _SharedRules, "http."
        )
        requests = {
            key: self._read_request(top.http[key], "http.", key, shared)
            for key in top.http
            if is_request[key]
        }
        settings = {
            name: self._read_values(values, f"settings.{name}") for name, values in top.settings.items()
        }
        services = self._read_services(top)
        node_names = self._list_node_names(top, services)
        names_node = any(match[2] == "node" for match in list_placeholders(str(top.http)))
        via = shared.via if names_node or top.client else None
        requests_to = top.requests_to or (None if via else shared.via) or ()
        invariant = self._read_invariant(top, shared)
        source = os.path.basename(self._file)
        implied = {"invariant": Promise(invariant.describe(), source=source)} if invariant else {}
        description = Description(
            file=self._file,
            name=top.name or Path(self._file).stem,
            command=None if top.command is None else self._read_command(top),
            nodes=len(node_names) or top.nodes,
            port=top.port,
            via=via,
            requests_to=[requests_to] if isinstance(requests_to, str) else requests_to,
            services=services,
            node_names=node_names,
            grace_seconds=self._read_seconds(top.grace, "grace"),
            promises=implied | self._read_promises(top.promises),
            invariant=invariant,
            credentials=self._credentials,
            failover_seconds=self._read_seconds(top.failover, "failover"),
            recovery_seconds=self._read_seconds(top.recovery, "recovery"),
            requests=requests,
            leader=None if top.leader is None else self._read_request(top.leader, "", "leader", shared),
            maintenance={
                key: self._read_request(table, "maintenance.", key, shared)
                for key, table in top.maintenance.items()
            },
            settings=settings,
            hunt=self._convert(top.hunt, HuntTable, "hunt."),
            options=self._list_options(top),
            logs=self._read_log_patterns(top.logs) if top.logs else None,
            is_application=bool(top.requests_to or (invariant and (shared.via or services)))
            or _are_unlike_services(services, node_names, shared.via),
        )
        self._check_settings(top)
        limits.NODES.check(description.nodes, f"{self._file}: nodes")
        limits.NODES.check(max(description.hunt.nodes, default=0), f"{self._file}: hunt.nodes")
        if top.port is None and (requests or invariant or top.leader or top.maintenance):
            raise self._fail(
                "port", "HTTP requests need the port on which the nodes listen, as in port = 8080"
            )
        return replace(description, warnings=[*dict.fromkeys(self._warnings)])

    def _fail(self, key: str, why: str) -> InvalidSystemFile:
        return InvalidSystemFile(f"{self._file}: {key}: {why}")

    def _warn(self, key: str, why: str) -> None:
        self._warnings.append(f"{self._file}: {key}: {why}")

    def _check_keys(self, keys: Iterable[str], known: Sequence[str], prefix: str) -> None:
        for key in keys:
            if key not in known:
                near = get_close_matches(key, known, 1)
                remedy = f"did you mean {near[0]}?" if near else f"there are {', '.join(known)}"
                if prefix and key in _File.__struct_fields__:
                    remedy = "move it above the first [table]"
                raise self._fail(prefix + key, f"no such key; {remedy}")

    def _check_combinations(self, content: Mapping[str, Any]) -> None:
        given = {
            *content,
            *(f"{table}.{key}" for table in ("http", "hunt") for key in content.get(table, ())),
        }
        for key, other, remedy in _CONFLICTS:
            if {key, other} <= given:
                raise self._fail(key, f"it cannot be combined with `{other}`; {remedy}")
        if len(content.get("service", ())) > 1 and given.isdisjoint({"requests_to", "http.via"}):
            known = ", ".join(content["service"])
            raise self._fail("requests_to", f"list the services that get the requests; there are {known}")

    def _convert(self, table: object, kind: type[_Table], prefix: str) -> _Table:
        if not isinstance(table, dict):
            raise self._fail(prefix.rstrip("."), "must be a table")
        self._check_keys(table, kind.__struct_fields__, prefix)
        try:
            return msgspec.convert(table, kind)
        except msgspec.ValidationError as error:
            why, _, path = str(error).partition(" - at `$.")
            why = why.replace("Object missing required field", "it needs").replace(" | null", "")
            why = why.replace("object", "table").replace("array", "list")
            if kind is _File and path == "services`" and isinstance(table["services"], dict):
                why += "; a service's table is [service.NAME]"
            raise self._fail((prefix + path.rstrip("`")).rstrip("."), why[0].lower() + why[1:]) from error

    def _read_invariant(self, top: _File, shared: _SharedRules) -> Invariant | None:
        return InvariantReader(
            self._fail,
            self._convert,
            self._read_seconds,
            self._check_placeholders,
            partial(self._read_request, shared=shared),
            partial(self._split_command, is_local=not (top.compose or top.manifests or top.image)),
            self._credentials,
        ).read(top.operations, top.checks, top.recovery)

    def _read_log_patterns(self, table: Mapping[str, object]) -> LogPatterns:
        keys = ("fail", "ignore", "sidecars")
        self._check_keys(table, keys, "logs.")
        try:
            fail, ignore, sidecars = (compile_patterns(table.get(key, ()), f"logs.{key}") for key in keys)
        except ValueError as error:
            raise InvalidSystemFile(f"{self._file}: {error}") from error
        return LogPatterns(fail=fail, ignore=ignore, sidecars=sidecars)

    def _read_seconds(self, text: object, key: str) -> float:
        if (seconds := convert_to_seconds(text)) is None:
            raise self._fail(key, f'must be a time like "20s", not {text!r}')
        return seconds

    def _read_values(self, values: object, key: str) -> list[str]:
        listed = values if isinstance(values, list) else [values]
        if not listed or not all(isinstance(one, _Text) for one in listed):
            raise self._fail(key, "must be a list of values, with the default first")
        return [format_value(one) for one in listed]

    def _read_promises(self, given: list[str] | dict[str, Any]) -> dict[str, Promise]:
        promises = {}
        for name, table in (given if isinstance(given, dict) else {name: {} for name in given}).items():
            one = self._convert(
                {"model": table} if isinstance(table, str) else table, _Promise, f"promises.{name}."
            )
            staleness = one.staleness
            promises[name] = Promise(
                one.sentence or f"The workload {name} holds under {one.model or 'its strictest model'}",
                source=os.path.basename(self._file),
                model=one.model,
                staleness=None
                if staleness is None
                else self._read_seconds(staleness, f"promises.{name}.staleness"),
                unless=(Exemption(one.unless),) if one.unless else (),
            )
        return promises

    def _check_settings(self, top: _File) -> None:
        """Check that the commands use each setting. Those of a Compose file are checked later."""
        used = {match[2] for match in list_placeholders(f"{top.command} {top.service}")}
        for name in top.settings if top.command or top.service else ():
            if name in COMMAND_PLACEHOLDERS or name in top.service:
                why = f"{{{name}}} is a built-in placeholder; rename the setting"
                raise self._fail(f"settings.{name}", why)
            if name not in used:
                raise self._fail(f"settings.{name}", f"it would have no effect; use {{{name}}} in `command`")

    def _check_command_placeholders(self, top: _File, text: str, key: str, port: int | None) -> None:
        self._check_placeholders(text, (*COMMAND_PLACEHOLDERS, *top.service, *top.settings), key)
        if port is None and any(match[2] == "port" for match in list_placeholders(text)):
            raise self._fail(key, "it uses {port}, so the file needs a `port`")

    def _read_command(self, top: _File) -> list[str]:
        assert top.command is not None
        self._check_command_placeholders(top, top.command, "command", top.port)
        return self._split_command(top.command, "command", is_local=top.image is None)

    def _read_services(self, top: _File) -> dict[str, Service]:
        services, replicas = {}, 0
        for name in top.service:
            services[name] = self._read_service(top, name)
            replicas += len(services[name].hosts)
            limits.NODES.check(replicas, f"{self._file}: the replicas of all services up to service.{name}")
        for name, service in services.items():
            for other in services.keys() & {*service.hosts} - {name}:
                raise self._fail(f"service.{other}", f"a replica of {name} has this name; rename it")
        return services

    def _read_service(self, top: _File, name: str) -> Service:
        key = f"service.{name}"
        if not re.fullmatch(r"(?!(hosts|localhost)$)[A-Za-z][\w-]{0,39}", name, re.ASCII):
            raise self._fail(key, "this cannot be a host's name; use one like api or mail-worker")
        given = self._convert(top.service[name], _Service, f"{key}.")
        limits.NODES.check(given.replicas, f"{self._file}: {key}.replicas")
        env = {variable: format_value(value) for variable, value in given.env.items()}
        commands = {"command": given.command, "setup": given.setup, "ready": given.ready}
        for part, text in (*commands.items(), ("env", " ".join(env.values()))):
            self._check_command_placeholders(top, text or "", f"{key}.{part}", given.port or top.port)
        command, setup, ready = (
            () if text is None else self._split_command(text, f"{key}.{part}")
            for part, text in commands.items()
        )
        grace = (top.grace, "grace") if given.grace is None else (given.grace, f"{key}.grace")
        return Service(
            f"{self._file}: {key}",
            name_replicas(name, given.replicas),
            command,
            setup,
            ready,
            given.port,
            given.user,
            env,
            self._read_seconds(*grace),
            self._credentials,
        )

    def _list_node_names(self, top: _File, services: Mapping[str, Service]) -> list[str]:
        for name in (name for name in top.services or () if services and name not in services):
            raise self._fail("services", f"no service {name!r}; there are {', '.join(services)}")
        chosen = top.services or services
        return [host for name, service in services.items() if name in chosen for host in service.hosts]

    def _read_client(self, top: _File) -> str:
        """Return the client's command. Unknown names in braces stay, because they may be a script's own."""
        assert top.client is not None
        values = {"here": os.path.abspath(self._directory), **({"port": top.port} if top.port else {})}
        # A client may fill in the other two itself, from each request.
        of_nodes = {*COMMAND_PLACEHOLDERS, *top.settings} - {"node", "address"}

        def fill(match: re.Match[str]) -> str:
            if not (match[1] or match[2] in of_nodes or match[3] == "|literal"):
                return match[0]
            if not (match[1] or match[2] in values or match[3] == "|literal"):
                remedy = f"there are {', '.join(values)}; for the text itself, write {{{match[2]}|literal}}"
                self._warn("client", f"{match[0]} is no placeholder here, and stays as it is; {remedy}")
                return match[0]
            self._check_placeholders(match[0], list(values), "client")
            return fill_placeholders(match[0], values)

        return shlex.join(PLACEHOLDER.sub(fill, word) for word in self._split_command(top.client, "client"))

    def _split_command(self, text: str, key: str, *, is_local: bool = True) -> list[str]:
        """Split a command into words. It runs in another directory, so the names of programs become
        absolute."""
        try:
            words = shlex.split(text)
        except ValueError as error:
            raise self._fail(key, str(error).lower()) from error
        if not words:
            raise self._fail(key, "it is empty")
        code = [word for option, word in pairwise(words) if _CODE_OPTION.fullmatch(option)]
        for part in (text, *code):
            if space := _UNUSUAL_SPACE.search(_QUOTED.sub("_", part)):
                name = unicodedata.name(space[0], "unusual space").lower()
                raise self._fail(
                    key, f"it has a {name}, which does not separate words; retype it, or quote it"
                )
        for word in filter(_SHELL_OPERATOR.fullmatch, _QUOTED.sub("_", text).split()):
            why = f"it runs without a shell, so {word} would be an argument; use sh -c '...', or quote it"
            if key not in _COMMANDS_OF_FIRST_FORMAT:
                raise self._fail(key, why)
            self._warn(key, why.replace("would be", "is"))
        here = os.path.abspath(self._directory)
        located = [
            self._locate_program(word, is_first=not number) if is_local else word
            for number, word in enumerate(words)
        ]
        return [word.replace("{here}", here) for word in located]

    def _locate_program(self, word: str, *, is_first: bool) -> str:
        """Return the absolute path if the word names a program or a script beside the file, and else the
        word.

        Other files stay relative to the node's directory. The nodes would otherwise share the user's data.
        """
        path = os.path.abspath(os.path.join(self._directory, word))
        is_script = not is_first and word.endswith(_SCRIPT_SUFFIXES)
        return (
            path
            if os.path.isfile(path)
            and (is_script or (os.sep in word and (is_first or os.access(path, os.X_OK))))
            else word
        )

    def _list_options(self, top: _File) -> dict[str, Any]:
        def locate(path: str) -> str:
            return os.path.normpath(os.path.join(self._directory, path))

        if top.image is not None and top.command is None:
            raise self._fail("image", "it needs a `command` to run in it")
        if top.command is not None and top.compose is not None:
            raise self._fail("compose", "the nodes come from either `command` or `compose`; remove one")
        is_application = bool((top.compose or top.manifests) and (top.requests_to or "via" in top.http))
        options = {
            **{
                name: ",".join(map(locate, paths)) if isinstance(paths, list) else paths and locate(paths)
                for name, paths in (("compose", top.compose), ("manifests", top.manifests))
            },
            "share": top.share and ",".join(top.share),
            "egress": top.egress,
            "services": not top.service and ",".join(top.services or [ALL_SERVICES] * is_application),
            "image": top.image and (locate(top.image) if os.path.exists(locate(top.image)) else top.image),
            "tls": ",".join(map(locate, top.tls)) if isinstance(top.tls, list) else top.tls and "on",
            "client": top.client and self._read_client(top),
            "assertions": top.assertions,
        }
        return {name: value for name, value in options.items() if value}

    # --- Requests

    def _read_request(self, table: object, prefix: str, name: str, shared: _SharedRules) -> Request:
        key, is_operation = prefix + name, prefix == "http."
        given = self._convert(table, _Request, f"{key}.")
        line = re.fullmatch(r"\s*([A-Z]+) +(/[!-~]*)\s*", given.request)
        if line is None:
            raise self._fail(f"{key}.request", 'must be a method and a path, as in "GET /keys/{key}"')
        by_name = {one[0].lower(): one for one in (*shared.headers.items(), *given.headers.items())}
        headers = dict(by_name.values())
        if not all(f"{header}{text}".isprintable() for header, text in headers.items()):
            raise self._fail(f"{key}.headers", "a header has a control character")
        arguments = ARGUMENTS[name] if is_operation else ()
        texts = " ".join([line[2], given.body, *headers.values()])
        optional = ["node", *["id", "group"] * (prefix == "operations."), *["cursor"] * bool(given.next)]
        self._check_placeholders(texts, (*arguments, *optional), key)
        for match in list_placeholders(" ".join(headers.values())):
            if match[1] and not fill_placeholders(match[0], {}).isprintable():
                why = f"the variable {match[2]} has a control character, such as a line end; remove it"
                raise self._fail(f"{key}.headers", why)
        used = {match[2] for match in list_placeholders(texts)} | {_OPTIONAL_ARGUMENTS.get(name)}
        for argument in (one for one in arguments if one not in used):
            raise self._fail(key, f"its request, body or headers must have {{{argument}}}")
        for meaning, names in _ONLY_FOR.items():
            is_allowed = (is_operation and name in names) or (prefix, meaning) == ("checks.", "next")
            if getattr(given, meaning) and not is_allowed:
                raise self._fail(f"{key}.{meaning}", f"it is only for {', '.join(names)}")
        if given.conflict and prefix != "operations.":
            raise self._fail(f"{key}.conflict", "it is only for [operations]")
        if given.equals is not None and key != "leader":
            raise self._fail(f"{key}.equals", "it is only for [leader]")
        return Request(
            f"{self._file}: {key}",
            line[1],
            line[2],
            given.body,
            headers,
            self._read_rules(given, shared, key),
            given.value,
            given.decode,
            given.equals,
            given.next,
            "cursor" in used,
            self._credentials,
        )

    def _read_rules(self, given: _Request, shared: _SharedRules, key: str) -> list[Rule]:
        own = self._parse_rules(given, ("ok", "missing", "mismatch", "conflict", "fail", "redirect"), key)
        statuses = (*_OK_STATUSES, 202) if key.startswith("operations.") else _OK_STATUSES
        usual = [Rule(status, "", "ok") for status in statuses if given.ok is None]
        rules = [*own, *self._parse_rules(shared, ("fail", "redirect"), "http"), *usual]
        return sorted(rules, key=lambda rule: not rule.text)

    def _parse_rules(self, table: object, meanings: Sequence[Meaning], key: str) -> list[Rule]:
        rules: dict[tuple[int, str], Rule] = {}
        for meaning in meanings:
            listed = getattr(table, meaning)
            for response in listed if isinstance(listed, list) else [] if listed is None else [listed]:
                match = re.fullmatch(r"([2-5][0-9][0-9])(?: (.+))?", str(response))
                if match is None:
                    remedy = 'give a status, or a status and a part of the body, as in "503 no leader"'
                    raise self._fail(f"{key}.{meaning}", f"{response!r} is no response; {remedy}")
                rule = Rule(int(match[1]), match[2] or "", meaning)
                if (earlier := rules.setdefault((rule.status, rule.text), rule)) != rule:
                    raise self._fail(key, f"{response} cannot mean both {earlier.meaning} and {meaning}")
        return list(rules.values())

    def _check_placeholders(self, text: str, known: Sequence[str], key: str) -> None:
        if re.search(r"\{env:[\w$}]", PLACEHOLDER.sub("", text)):
            raise self._fail(key, "write an environment variable as {env:NAME} or {env:NAME:-default}")
        for match in list_placeholders(text):
            if match[1] and ":-" not in match[0] and match[2] not in os.environ:
                raise self._fail(key, f"the environment has no variable {match[2]}")
            if not match[1] and match[2] not in known:
                remedy = f"there are {', '.join(known)}; for the text itself, write {{{match[2]}|literal}}"
                raise self._fail(key, f"no placeholder {match[0]}; {remedy}")
            if match[3] not in (None, *FILTERS):
                raise self._fail(key, f"{match[0]}: the filters are {', '.join(FILTERS)}")
