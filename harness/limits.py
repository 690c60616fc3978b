"""Limits on input and on waits, and the error for input that exceeds one. docs/limits.md lists them.

`--limit=NAME=VALUE` changes an adjustable limit. The settings are kept in the environment variable
`SPLITBRAIN_LIMITS`, so that child processes inherit them. This module imports nothing from splitbrain.

Each timeout may be up to a day. In the wait for ready nodes, time does not count while a node's thread runs
or waits for a processor or a disk, up to five times the timeout. The harness reconnects to an SSH host after
a third of `silence`.

These further limits are fixed, and defined beside their readers:

- A history: about 500 million different strings; times, process numbers and versions of 64 bits; 200 title
  lines before it.
- `--assertions`: the first 1,000 characters of an assertion's details are kept.
- A Maelstrom node: 64 MiB per line; 4,300 digits per number; 128 levels in a message to a client or a
  service.
- A client program: 64 MiB per line, `nesting` and `number`. More ends the run without a verdict.
- A Compose project, with aliases, includes and variables expanded: 8 MiB; 384 MiB of Compose's memory; 60 s.
- Host files: 1 MiB per file; 16,384 characters per line; 100,000 entries or lines; 512 characters per
  pattern; 50,000 keys and values and 64 levels in YAML; 16 levels of includes or jump hosts.
- proconsul's configuration: 16 MiB per file; 64 levels of nesting; numbers of 64 bits.
"""

from __future__ import annotations

import os
import re
from collections.abc import Iterable, Iterator
from contextlib import contextmanager
from contextvars import ContextVar
from dataclasses import dataclass

VARIABLE = "SPLITBRAIN_LIMITS"

_MULTIPLES = {"": 1, "K": 1 << 10, "M": 1 << 20, "G": 1 << 30, "T": 1 << 40}


class LimitExceeded(Exception):
    """An error for input that exceeds a `Limit`.

    The message is one line. It says where the input came from, which limit it exceeds, and how to raise the
    limit if that is possible.
    """

    def __init__(self, place: object, limit: Limit) -> None:
        super().__init__(place, limit)
        self.place = str(place)
        self.limit = limit
        remedy = f"; raise it with --limit={limit.name}=VALUE" if limit.adjustable else ""
        self._message = f"{place}: {limit.subject} exceeds the limit of {limit.format()}{remedy}"

    def __str__(self) -> str:
        return self._message


class InvalidSetting(ValueError):
    """An error for a malformed `--limit` option or `SPLITBRAIN_LIMITS` environment variable."""


@dataclass(frozen=True, slots=True)
class Limit:
    """An upper bound on some quantity in the input, such as a line's length or the number of nodes."""

    name: str
    subject: str
    """What is limited, as the subject of "... exceeds the limit"."""
    default: int
    unit: str
    adjustable: bool = False

    @property
    def value(self) -> int:
        """The limit's current value: the user's override if there is one, or else the default.

        Raises InvalidSetting if the overrides are malformed.
        """
        return _parse_limit_settings([os.environ.get(VARIABLE, "")]).get(self.name, self.default)

    def check(self, amount: int, place: object) -> None:
        """Raise LimitExceeded if `amount` is over the limit. `place` tells the user where the input came
        from.
        """
        if amount > self.value:
            raise LimitExceeded(place, self)

    def format(self) -> str:
        """Format the limit's current value with its unit, such as "64 MB"."""
        value = self.value
        if self.unit == "bytes" and value % _MULTIPLES["M"] == 0:
            return f"{value // _MULTIPLES['M']:,} MB"
        return f"{value:,} {self.unit}"


NESTING = Limit("nesting", "the nesting", 100, "levels")
NUMBER = Limit("number", "a number", 1000, "digits")
LINE = Limit("line", "a line", 64 << 20, "bytes", adjustable=True)
UNPACKED = Limit("unpacked", "the unpacked size", 256 << 20, "bytes", adjustable=True)
TEXT_FILE = Limit("file", "the file", 64 << 20, "bytes")

NODES = Limit("nodes", "the number of nodes", 1000, "nodes", adjustable=True)
SIMULATED_NODES = Limit("simulated-nodes", "the number of simulated nodes", 100, "nodes", adjustable=True)
CLIENTS = Limit("clients", "the number of clients", 10_000, "clients", adjustable=True)
SCHEDULE = Limit("schedule", "the schedule of faults", 1_000_000, "steps", adjustable=True)
PLAN_SIZE = Limit("plan", "the plan", 1 << 20, "bytes", adjustable=True)
PLAN_FAULTS = Limit("faults", "the plan", 1000, "faults", adjustable=True)
PLAN_COMBINATIONS = Limit("combinations", "the product of the lists", 10_000, "combinations", adjustable=True)
SCENARIO_SIZE = Limit("scenario", "the scenario", 256 << 20, "bytes", adjustable=True)
SCENARIO_TIME = Limit("time", "the time", 1_000_000_000, "seconds")
"""The sum of several such times still fits into 64 bits as nanoseconds."""
LOG = Limit("log", "the log", 100 << 20, "bytes", adjustable=True)
OVERRUN = Limit("overrun", "a worker's time beyond the expected", 120, "seconds", adjustable=True)
SETUP = Limit("setup", "a step of a run's set-up", 60, "seconds", adjustable=True)
SILENCE = Limit("silence", "the silence of a node's host", 15, "seconds", adjustable=True)
WAIT = Limit("wait", "a trial's wait after the budget", 300, "seconds", adjustable=True)

ALL = (
    *(NESTING, NUMBER, LINE, UNPACKED, TEXT_FILE),
    *(NODES, SIMULATED_NODES, CLIENTS, SCHEDULE),
    *(PLAN_SIZE, PLAN_FAULTS, PLAN_COMBINATIONS, SCENARIO_SIZE, SCENARIO_TIME, LOG),
    *(OVERRUN, SETUP, SILENCE, WAIT),
)

ORDINARY_COMPRESSION = 40
"""Data that is at most this many times its packed size may exceed `UNPACKED`: it is large, but no bomb."""

OPTION_HELP = "change a limit, such as line=1G or log=1G (docs/limits.md); may be repeated"

SETUP_REMEDY = f"if it is only slow, raise --limit={SETUP.name}=SECONDS above {SETUP.default}"
SILENCE_REMEDY = f"if it is only slow, raise --limit={SILENCE.name}=SECONDS"

_TIMEOUT_SECONDS_MAX = 86_400
"""The cap on the limits that are timeouts. poll(2) rejects a timeout of some weeks."""


def check_decompressed_size(unpacked: int, packed: int, place: object) -> None:
    """Guard against decompression bombs: raise LimitExceeded if compressed data expands too much.

    `packed` and `unpacked` are the sizes in bytes before and after. Data with an ordinary compression ratio
    always passes. Other data must stay within the `UNPACKED` limit.
    """
    if unpacked > ORDINARY_COMPRESSION * packed:
        UNPACKED.check(unpacked, place)


def get_setup_timeout(usual_seconds: float) -> float:
    """Return the timeout of a step of the set-up: the user's `setup` limit, or else `usual_seconds`.

    A step that usually gets more than the limit's default keeps at least that, so that raising the limit for
    one step shortens no other. Applying the function to its own result changes nothing.
    """
    seconds = _parse_limit_settings([os.environ.get(VARIABLE, "")]).get(SETUP.name, usual_seconds)
    return max(seconds, usual_seconds) if usual_seconds > SETUP.default else seconds


def scale_silence_timeout(usual_seconds: float) -> float:
    """Return a timeout for a silent host, in proportion to the `silence` limit."""
    return usual_seconds * SILENCE.value / SILENCE.default


@dataclass
class _Setup:
    """The state of one system's set-up. It is mutable because tasks that outlive the set-up inherit it."""

    is_over: bool = False


_setup: ContextVar[_Setup | None] = ContextVar("setup", default=None)


@contextmanager
def mark_setup() -> Iterator[None]:
    """Make `is_setting_up` true in this task and in those that it creates, until the block ends."""
    setup = _Setup()
    token = _setup.set(setup)
    try:
        yield
    finally:
        setup.is_over = True
        _setup.reset(token)


def is_setting_up() -> bool:
    """Return whether the caller is part of a system's set-up, so that the `setup` limit applies to it."""
    setup = _setup.get()
    return setup is not None and not setup.is_over


def adjust_if_setting_up(seconds: float) -> tuple[float, str]:
    """Return the timeout of a wait that may be part of a set-up, and a suffix for its error message."""
    return (get_setup_timeout(seconds), f"; {SETUP_REMEDY}") if is_setting_up() else (seconds, "")


@contextmanager
def override_limits(settings: Iterable[str]) -> Iterator[None]:
    """Override input limits within a `with` block, in this process and in the child processes that it starts.

    Each setting has the form `NAME=VALUE`, such as "line=1G". Raises InvalidSetting if one is malformed.
    """
    before = os.environ.get(VARIABLE)
    values = _parse_limit_settings([before or "", *settings])
    if values:
        os.environ[VARIABLE] = ",".join(f"{name}={value}" for name, value in values.items())
    try:
        yield
    finally:
        if before is None:
            os.environ.pop(VARIABLE, None)
        else:
            os.environ[VARIABLE] = before


def _parse_limit_settings(settings: Iterable[str]) -> dict[str, int]:
    values = {}
    for setting in filter(None, ",".join(settings).split(",")):
        name, _, amount = setting.strip().partition("=")
        names = [limit.name for limit in ALL if limit.adjustable]
        if name not in names:
            raise InvalidSetting(f"limit {setting!r}: the adjustable limits are {', '.join(names)}")
        match = re.fullmatch(r"([1-9][0-9]{0,17}) ?([KMGT]?)(?:I?B)?", amount.upper())
        if match is None:
            raise InvalidSetting(
                f"limit {setting!r}: the value is a positive number, such as 5000, 500M or 2G"
            )
        values[name] = int(match[1]) * _MULTIPLES[match[2]]
        if name in (SETUP.name, SILENCE.name, WAIT.name):
            _check_timeout_setting(setting, values[name], SILENCE.default if name == SILENCE.name else 1)
    return values


def _check_timeout_setting(setting: str, seconds: int, minimum: int) -> None:
    if not minimum <= seconds <= _TIMEOUT_SECONDS_MAX:
        raise InvalidSetting(
            f"limit {setting!r}: the value is a number of seconds from {minimum} to {_TIMEOUT_SECONDS_MAX}"
        )
