"""Reads the actions of any role in a system file."""

from __future__ import annotations

import re
from collections.abc import Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from typing import Any, Literal

import msgspec

from splitbrain.harness.systems.described.actions import (
    Action,
    Call,
    Command,
    Meaning,
    Request,
    Rule,
    Saved,
    has_placeholder,
)
from splitbrain.harness.systems.described.commands import COMMAND_PLACEHOLDERS, split_command
from splitbrain.harness.systems.described.credentials import is_saved_secret
from splitbrain.harness.systems.described.reading import Port, Reader, Responses, Text
from splitbrain.harness.systems.described.responses import COOKIE, HEADER, PATTERN
from splitbrain.harness.systems.described.templates import (
    fill_placeholders,
    find_json_error,
    format_value,
    list_placeholders,
)

OK_STATUSES = (200, 201, 204)

_FORMS = ("request", "command", "call")
_FORM_OF_KEY = {"body": "request", "headers": "request", "tls": "request", "arguments": "call"}
_ROLES_OF_KEY = {
    "missing": "read, read_local, delete, scan, read_counter_value, dequeue",
    "mismatch": "cas, create",
    "conflict": "[operations]",
    "equals": "[leader]",
    "next": "scan and [checks]",
    "each": "scan",
    "login": "the top-level `setup`",
}
_ONLY_IN_LAST = ("value", "decode", "equals", "next", "each")
_MEANINGS: Sequence[Meaning] = ("ok", "missing", "mismatch", "conflict", "fail", "redirect", "logged_out")
_STATUSES = {
    "request": (range(200, 600), 'a status, or a status and a part of the body, as in "503 no leader"'),
    "command": (range(256), 'an exit status, or one and a part of the output, as in "1 not found"'),
    "call": (range(1000), 'the `status` of a response, or one and a part of its `error`, as in "409 sold"'),
}
_LOST_STATUSES = (137, 255)
"""The exit statuses of a command whose container was killed, or could not be reached."""
_REQUEST_LINE = re.compile(r"\s*([A-Z]+) +(/[!-~]*|\{[\w-]+\|raw\}[!-~]*)\s*")
_NAME = re.compile(r"[A-Za-z_][\w-]*", re.ASCII)
_PROTOCOL_FIELDS = ("id", "f", "client", "node", "address")
"""The fields that each request to the client program has."""


@dataclass(frozen=True, kw_only=True)
class Role:
    """What the actions at one place of the file may use, in addition to what all actions may."""

    values: Sequence[str] = ()
    """The placeholders that the role fills. A `call` gets them as arguments."""
    required: Sequence[str] = ()
    """Those of them that the actions must send."""
    rare_values: Sequence[str] = ()
    """Further placeholders, which a `call` gets only if its `arguments` use them."""
    keys: Collection[str] = ()
    """Which of `missing`, `mismatch`, `conflict`, `equals`, `next`, `each` and `login` it allows."""
    has_result: bool = True
    ok: Sequence[int] = OK_STATUSES
    """The statuses that acknowledge a request by default."""
    shares: bool = False
    """Whether what it saves lasts for the run. The roles that are read after it may use those names."""
    precedes_setup: bool = False
    """Whether it runs before the end of the top-level `setup`, whose values it then cannot use."""
    port: int | None = None
    """The port of the node concerned, if that is not the file's `port`."""
    is_local: bool = False
    """Whether a command without a `service` runs on this machine, even if the nodes are containers."""
    env: Mapping[str, str] | None = None
    """By default, the top level's."""
    user: str | None = None
    """This and `env` apply to the commands that name no `service`."""


class SharedRules(msgspec.Struct, forbid_unknown_fields=True):
    """What `[http]` says about all requests."""

    fail: Responses = []
    redirect: Responses = []
    logged_out: Responses = []
    headers: dict[str, str] = {}
    via: str | None = None


class ActionKeys(msgspec.Struct, forbid_unknown_fields=True):
    request: str | None = None
    command: str | None = None
    call: str | None = None
    service: str | None = None
    port: Port | None = None
    body: str = ""
    headers: dict[str, str] = {}
    arguments: dict[str, Text] = {}
    ok: Responses | None = None
    missing: Responses = []
    mismatch: Responses = []
    conflict: Responses = []
    fail: Responses = []
    redirect: Responses = []
    logged_out: Responses = []
    login: bool | None = None
    tls: bool | None = None
    value: str | None = None
    decode: list[Literal["base64", "json"]] = []
    save: dict[str, str] = {}
    equals: Text | None = None
    next: str | None = None
    each: Any = None


_PLAIN_ROLE = Role()


def read_actions(reader: Reader, given: object, key: str, role: Role = _PLAIN_ROLE) -> list[Action]:
    """Return the actions of a command, a table, or a list of them. Raises InvalidSystemFile."""
    items = given if isinstance(given, list) else [given]
    if not items:
        raise reader.fail(key, "it is empty")
    saved = [*reader.shared_names]
    if not role.precedes_setup:
        saved += _iter_saved_names(reader.content.get("setup"))
    actions = []
    for number, item in enumerate(items, 1):
        place = f"{key}[{number}]" if len(items) > 1 else key
        action = _ActionReader(reader, place, role, saved).read(item, is_last=number == len(items))
        saved += action.save
        actions.append(action)
        reader.actions.append(action)
    for name in (one for one in role.required if not has_placeholder(actions, one)):
        where = "its request, body or headers" if isinstance(actions[-1], Request) else "it"
        raise reader.fail(key, f"{where} must have {{{name}}}")
    if role.shares:
        reader.shared_names += (name for one in actions for name in one.save)
    return actions


def read_shared_rules(reader: Reader) -> SharedRules:
    http = reader.content.get("http", {})
    own = {key: one for key, one in http.items() if key in SharedRules.__struct_fields__}
    return reader.convert(own, SharedRules, "http.")


def _has_login(setup: object) -> bool:
    actions = setup if isinstance(setup, list) else [setup]
    return any(isinstance(action, dict) and action.get("login") for action in actions)


def _iter_saved_names(item: object) -> Iterator[str]:
    """Yield the names that a part of the TOML saves. It need not be valid."""
    if isinstance(item, dict):
        yield from item["save"] if isinstance(item.get("save"), dict) and item.keys() & _FORMS else ()
        item = [*item.values()]
    for inner in item if isinstance(item, list) else ():
        yield from _iter_saved_names(inner)


class _ActionReader:
    """Reads one action."""

    def __init__(self, reader: Reader, key: str, role: Role, saved: Sequence[str]) -> None:
        """`saved` are the names that earlier actions save."""
        self._reader = reader
        self._key = key
        self._role = role
        self._saved = [*dict.fromkeys(saved)]
        self._services: Mapping[str, Any] = reader.content.get("service", {})
        of_nodes = (*COMMAND_PLACEHOLDERS, *self._services, *reader.content.get("settings", ()))
        self._built_in = [*dict.fromkeys((*role.values, *role.rare_values, *of_nodes))]

    def read(self, item: object, *, is_last: bool) -> Action:
        reader, key = self._reader, self._key
        if not isinstance(item, str | dict) or (isinstance(item, str) and _REQUEST_LINE.fullmatch(item)):
            raise reader.fail(key, 'must be a table, as in { request = "GET /path" }, or a command')
        table = {"command": item} if isinstance(item, str) else item
        given = reader.convert(table, ActionKeys, f"{key}.")
        form = self._check_keys(given, is_last=is_last)
        common: dict[str, Any] = {
            "service": self._read_service(given.service),
            "port": self._choose_port(given, form),
            "rules": self._read_rules(given, form),
            "value": given.value,
            "decode": given.decode,
            "save": self._read_save(given.save),
            "is_shared": self._role.shares,
            "is_login": bool(given.login),
            "equals": given.equals,
            "next": given.next,
            "each": None if given.each is None else self._read_each(given.each),
            "credentials": reader.credentials,
        }
        if given.next:
            self._built_in.append("cursor")
        self._check_path(given.value or "", f"{key}.value")
        self._check_path(given.next or "", f"{key}.next")
        action: Action
        if given.request is not None:
            action = self._read_request(given.request, given, common)
        elif given.command is not None:
            action = self._read_command(given.command, key + ".command" * isinstance(item, dict), common)
        else:
            action = self._read_call(given, common)
        if action.port is None and form == "request":
            why = "HTTP requests need the port on which the nodes listen, as in port = 8080"
            raise reader.fail("port", why if given.service is None else f"{why}, here or in {key}")
        if action.port is None and action.has_placeholder("port"):
            raise reader.fail(key, "it uses {port}, so the file needs a `port`")
        if given.next and form != "request" and not action.has_placeholder("cursor"):
            raise reader.fail(f"{key}.next", f"the {form} must send it as {{cursor}}")
        return action

    def _check_keys(self, given: ActionKeys, *, is_last: bool) -> str:
        """Check that the keys fit each other and the role, and return the action's form."""
        fail, key = self._reader.fail, self._key
        used = [one for one in given.__struct_fields__ if getattr(given, one) not in (None, [], {})]
        forms = [one for one in _FORMS if one in used]
        if not forms:
            raise fail(key, "it needs `request`, `command` or `call`")
        if forms[1:]:
            raise fail(key, f"it needs either a `{forms[0]}` or a `{forms[1]}`; for both, write a list")
        for name in used:
            if _FORM_OF_KEY.get(name, forms[0]) != forms[0] and getattr(given, name):
                raise fail(f"{key}.{name}", f"it is only for a `{_FORM_OF_KEY[name]}`")
            if name in _ROLES_OF_KEY and name not in self._role.keys:
                raise fail(f"{key}.{name}", f"it is only for {_ROLES_OF_KEY[name]}")
            if name in _ONLY_IN_LAST and not (is_last and self._role.has_result):
                what = "only the last action has a result" if self._role.has_result else "it has no result"
                remedy = 'to use a value in a later action, write save = { NAME = "path" }'
                raise fail(f"{key}.{name}", f"{what}; {remedy}")
        return forms[0]

    def _read_service(self, name: str | None) -> str | None:
        """Check a service's name. Those of Compose and Kubernetes are checked in the set-up."""
        if name == "":
            raise self._reader.fail(f"{self._key}.service", "it is empty")
        has_all = self._services and self._reader.content.keys().isdisjoint({"compose", "manifests"})
        if name and has_all and not self._find_service(name):
            why = f"no service {name!r}; there are {', '.join(self._services)}"
            raise self._reader.fail(f"{self._key}.service", why)
        return name

    def _find_service(self, name: str) -> Mapping[str, Any]:
        table = self._services.get(name) or self._services.get(re.sub(r"-\d+$", "", name))
        return table if isinstance(table, dict) else {}

    def _choose_port(self, given: ActionKeys, form: str) -> int | None:
        own = self._role.port if given.service is None else self._find_service(given.service).get("port")
        top: int | None = self._reader.content.get("port")
        # In a check's command, {port} has always been the file's.
        return given.port or ((top or own) if given.service and form != "request" else (own or top))

    def _read_save(self, save: Mapping[str, str]) -> Mapping[str, Saved]:
        for name, path in save.items():
            key = f"{self._key}.save"
            if not _NAME.fullmatch(name):
                raise self._reader.fail(key, f"{name!r} is no name; use letters, digits, - and _")
            if name in (*self._built_in, *_PROTOCOL_FIELDS, "cursor"):
                raise self._reader.fail(key, f"{{{name}}} is taken; choose another name")
            self._check_path(path, f"{key}.{name}")
            if not path.startswith(PATTERN) and (path.endswith("?") or path.strip() in (HEADER, COOKIE)):
                remedy = f'give a path such as "data.id", "{HEADER}NAME", "{COOKIE}NAME", or "." for all'
                raise self._reader.fail(f"{key}.{name}", f"{path!r} names no value; {remedy}")
        text = str(self._reader.content) if save else ""
        return {name: Saved(path, is_saved_secret(name, path, text)) for name, path in save.items()}

    def _check_path(self, path: str, key: str) -> None:
        self._check_placeholders(path, key)
        if not path.startswith(PATTERN):
            return
        pattern = path.removeprefix(PATTERN)
        if any(match[3] == "|raw" for match in list_placeholders(pattern)):
            raise self._reader.fail(key, "a value in a pattern is always escaped; remove |raw")
        try:
            groups = re.compile(pattern).groups
        except (re.error, OverflowError, RecursionError) as error:
            raise self._reader.fail(key, f"the pattern is no regular expression: {error}") from error
        if groups > 1 or not pattern:
            raise self._reader.fail(key, "the pattern needs one group for the value; write others as (?:...)")

    def _read_tls(self, given: ActionKeys) -> bool:
        content = self._reader.content
        if given.tls is False and content.get("tls") and content.keys() & {"compose", "manifests"}:
            remedy = "remove that, and give tls = true to the requests that need it"
            raise self._reader.fail(
                f"{self._key}.tls", f"the file's `tls` covers all ports of containers; {remedy}"
            )
        return bool(content.get("tls")) if given.tls is None else given.tls

    def _read_each(self, item: object) -> Action:
        role = Role(values=("key", *self._role.values), required=("key",), keys=("missing",))
        action = _ActionReader(self._reader, f"{self._key}.each", role, self._saved).read(item, is_last=True)
        if not action.has_placeholder("key"):
            raise self._reader.fail(f"{self._key}.each", "it must have {key}")
        self._reader.actions.append(action)
        return action

    def _check_placeholders(self, text: str, key: str, awaited: Collection[str] = ()) -> None:
        known = [*self._built_in, *self._saved, *awaited]
        for name in (one[2] for one in list_placeholders(text) if not one[1] and one[2] not in known):
            if name in _iter_saved_names(self._reader.content):
                remedy = "save it earlier in the same list" + " or in `setup`" * (
                    not self._role.precedes_setup
                )
                raise self._reader.fail(key, f"{{{name}}} is not saved yet when this runs; {remedy}")
        self._reader.check_placeholders(text, known, key)

    def _read_request(self, text: str, given: ActionKeys, common: Mapping[str, Any]) -> Request:
        reader, key = self._reader, self._key
        if (line := _REQUEST_LINE.fullmatch(text)) is None:
            raise reader.fail(f"{key}.request", 'must be a method and a path, as in "GET /keys/{key}"')
        own = {*map(str.lower, given.headers)}
        shared = {
            name: one for name, one in read_shared_rules(reader).headers.items() if name.lower() not in own
        }
        headers = dict({name.lower(): (name, one) for name, one in (shared | given.headers).items()}.values())
        if not all(f"{name}{one}".isprintable() for name, one in headers.items()):
            raise reader.fail(f"{key}.headers", "a header has a control character")
        self._check_placeholders(" ".join([line[2], given.body, *given.headers.values()]), key)
        saved = {*_iter_saved_names(reader.content)}
        self._check_placeholders(" ".join(shared.values()), f"http.headers, for {key}", sorted(saved))
        # A server may accept what is not strictly JSON.
        if "content-type" not in map(str.lower, headers) and (why := find_json_error(given.body)):
            reader.warn(f"{key}.body", f"it is sent as JSON, but {why}; correct it, or set a Content-Type")
        for match in list_placeholders(" ".join(headers.values())):
            if match[1] and not fill_placeholders(match[0], reader.variables).isprintable():
                why = f"the variable {match[2]} has a control character, such as a line end; remove it"
                raise reader.fail(f"{key}.headers", why)
        awaited = {
            name: frozenset(match[2] for match in list_placeholders(one) if not match[1]) & saved
            for name, one in shared.items()
        }
        place, has_tls = f"{reader.file}: {key}", self._read_tls(given)
        return Request(place, line[1], line[2], given.body, headers, awaited, has_tls, **common)

    def _read_command(self, text: str, key: str, common: Mapping[str, Any]) -> Command:
        reader = self._reader
        self._check_placeholders(text, key)
        is_local = reader.content.keys().isdisjoint({"compose", "manifests", "image"})
        is_local |= self._role.is_local and not common["service"]
        words = split_command(reader, text, key, is_local=is_local)
        command = Command(f"{reader.file}: {self._key}", words, **common)
        if command.service or self._role.env is None:
            return replace(command, env=self._list_shared_variables())
        return replace(command, env=self._role.env, user=self._role.user)

    def _list_shared_variables(self) -> dict[str, str]:
        """Return the top level's `env`, without the variables whose values this action cannot have."""
        known = {*self._built_in, *self._saved}
        texts = {name: format_value(one) for name, one in self._reader.content.get("env", {}).items()}
        return {
            name: text
            for name, text in texts.items()
            if all(match[1] or match[2] in known for match in list_placeholders(text))
        }

    def _read_call(self, given: ActionKeys, common: Mapping[str, Any]) -> Call:
        reader, key = self._reader, self._key
        if not given.call or given.call in ("ping", "close"):
            raise reader.fail(
                f"{key}.call", f"{given.call!r} cannot be called; name one of the client's functions"
            )
        for name in given.arguments.keys() & _PROTOCOL_FIELDS:
            raise reader.fail(f"{key}.arguments", f"each request has its own `{name}`; choose another name")
        names = (*self._saved, *self._role.values, *["cursor"] * bool(given.next))
        arguments: dict[str, object] = {"operation_id" if one == "id" else one: f"{{{one}}}" for one in names}
        self._check_placeholders(" ".join(map(format_value, given.arguments.values())), f"{key}.arguments")
        can_decline = "conflict" in self._role.keys
        arguments, awaited = arguments | given.arguments, frozenset(self._saved - given.arguments.keys())
        return Call(f"{reader.file}: {key}", given.call, arguments, can_decline, awaited, **common)

    def _read_rules(self, given: ActionKeys, form: str) -> list[Rule]:
        rules = self._parse_rules(given, _MEANINGS, self._key, form)
        if form == "request":
            meanings: Sequence[Meaning] = ("fail", "redirect", "logged_out")
            shared = self._parse_rules(read_shared_rules(self._reader), meanings, "http", form)
            rules += (
                rule for rule in shared if rule.meaning != "logged_out" or not self._role.precedes_setup
            )
        if given.ok is None and form != "call":  # the client program says what is `ok`
            rules += (Rule(status, "", "ok") for status in (self._role.ok if form == "request" else [0]))
        # The text of ok = "302 /admin/" is also in a redirect to /admin/login/.
        return sorted(
            rules, key=lambda rule: (not rule.text, not (rule.text and rule.meaning == "logged_out"))
        )

    def _parse_rules(self, table: object, meanings: Sequence[Meaning], key: str, form: str) -> list[Rule]:
        rules: dict[tuple[int, str], Rule] = {}
        fail, (statuses, example) = self._reader.fail, _STATUSES[form]
        for meaning in meanings:
            listed = getattr(table, meaning)
            if meaning == "logged_out" and listed and not _has_login(self._reader.content.get("setup")):
                raise fail(f"{key}.{meaning}", "add login = true to the actions of `setup` that log in")
            for response in listed if isinstance(listed, list) else [] if listed is None else [listed]:
                match = re.fullmatch(r"([0-9]{1,3})(?: (.+))?", str(response))
                if match is None or int(match[1]) not in statuses:
                    raise fail(f"{key}.{meaning}", f"{response!r} is no response; give {example}")
                rule = Rule(int(match[1]), match[2] or "", meaning)
                if form == "command" and rule.status in _LOST_STATUSES and not rule.text:
                    why = f"a command that a fault ends may have the status {rule.status} too"
                    raise fail(f"{key}.{meaning}", f'{why}; add a part of the output: "{rule.status} TEXT"')
                if (earlier := rules.setdefault((rule.status, rule.text), rule)) != rule:
                    raise fail(key, f"{response} cannot mean both {earlier.meaning} and {meaning}")
        return list(rules.values())
