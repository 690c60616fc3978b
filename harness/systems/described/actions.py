"""The actions of a system file: HTTP requests, commands, and calls of the client program.

Every role, such as an operation, a check or the lookup of the leader, is a list of actions. `action_reader`
reads them, and `performer` performs them. Their texts still have their placeholders.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import KW_ONLY, dataclass, field
from functools import cached_property
from typing import Literal

from splitbrain.harness.systems.described.credentials import Credentials
from splitbrain.harness.systems.described.templates import list_placeholders

Meaning = Literal["ok", "missing", "mismatch", "conflict", "fail", "redirect", "logged_out"]


@dataclass(frozen=True, slots=True)
class Rule:
    """The meaning of the responses that have a status, and a text in their body, error output or target."""

    status: int
    text: str
    meaning: Meaning


@dataclass(frozen=True, slots=True)
class Saved:
    """A value that an action saves from its response."""

    path: str
    is_secret: bool | None = None
    """None if the file does not show that. The value is then hidden unless it is a number."""


@dataclass(frozen=True)
class Action:
    """What requests, commands and calls have in common: where they go, and how their response is read."""

    place: str
    """Where the file has it, such as "store.toml: http.read"."""
    _: KW_ONLY
    service: str | None = None
    """The service or replica that it goes to, in place of the node concerned."""
    port: int | None = None
    rules: Sequence[Rule] = ()
    """The first rule that matches a response applies."""
    value: str | None = None
    """The dotted path to the value in the JSON response. None stands for the whole body."""
    decode: Sequence[str] = ()
    save: Mapping[str, Saved] = field(default_factory=dict)
    """The values that later actions use, by the name of their placeholder."""
    is_shared: bool = False
    """Whether the saved values last for the whole run, and not only for the rest of the list."""
    is_login: bool = False
    """Whether this action of `setup` is performed again when the login has ended."""
    equals: str | int | float | bool | None = None
    next: str | None = None
    """The dotted path to the cursor or link of a listing's next page."""
    each: Action | None = None
    """The action that reads each key of a listing."""
    credentials: Credentials = field(default_factory=Credentials)

    @cached_property
    def placeholders(self) -> frozenset[str]:
        """The names of the values that it sends, without the environment's variables."""
        return _find_names(self.list_templates())

    def has_placeholder(self, name: str) -> bool:
        return name in self.placeholders

    @cached_property
    def reading_placeholders(self) -> frozenset[str]:
        """The names of the values with which its response is read."""
        paths = (one.path for one in self.save.values())
        return _find_names([self.value or "", self.next or "", str(self.equals), *paths])

    @cached_property
    def required(self) -> frozenset[str]:
        """The placeholders without whose values it cannot be sent."""
        return _find_names(self._list_required_templates())

    def _list_required_templates(self) -> Iterable[str]:
        return self.list_templates()

    def list_templates(self) -> Iterable[str]:
        """Return the texts that may have placeholders."""
        raise NotImplementedError


@dataclass(frozen=True)
class Request(Action):
    """An HTTP request."""

    method: str
    path: str
    body: str = ""
    headers: Mapping[str, str] = field(default_factory=dict)
    awaited: Mapping[str, frozenset[str]] = field(default_factory=dict)
    """The saved names in each header of `[http]`. Until they are saved, the header is left out."""
    has_tls: bool = False

    def list_templates(self) -> Iterable[str]:
        return self.path, self.body, *self.headers.values()

    def _list_required_templates(self) -> Iterable[str]:
        own = (text for name, text in self.headers.items() if not self.awaited.get(name))
        return self.path, self.body, *own


@dataclass(frozen=True)
class Command(Action):
    """A program that runs on a node. Its status is the exit status, and its body the standard output."""

    words: Sequence[str]
    env: Mapping[str, str] = field(default_factory=dict)
    user: str | None = None

    def list_templates(self) -> Iterable[str]:
        return *self.words, *self.env.values()


@dataclass(frozen=True)
class Call(Action):
    """A function of the client program. Its body is the `value` that the program returns."""

    function: str
    arguments: Mapping[str, object] = field(default_factory=dict)
    can_decline: bool = False
    """Whether a `fail` with the code "conflict" means `conflict`."""
    awaited: frozenset[str] = frozenset()
    """The arguments that pass a saved value on unasked. Until it is saved, they are left out."""

    def list_templates(self) -> Iterable[str]:
        return [one for one in self.arguments.values() if isinstance(one, str)]

    def _list_required_templates(self) -> Iterable[str]:
        return [str(one) for name, one in self.arguments.items() if name not in self.awaited]


def _find_names(templates: Iterable[str]) -> frozenset[str]:
    return frozenset(one[2] for one in list_placeholders(" ".join(templates)) if not one[1])


def has_placeholder(actions: Iterable[Action], name: str) -> bool:
    """Return whether one of the actions sends the value with this name."""
    return any(one.has_placeholder(name) for one in actions)


def is_query(action: Action) -> bool:
    """Return whether the action is a GET or a HEAD that sends no operation's ID."""
    return (
        isinstance(action, Request) and action.method in ("GET", "HEAD") and not action.has_placeholder("id")
    )
