"""Finds the functions at which a goroutine can be held, in the table that Go keeps for stack traces."""

from __future__ import annotations

import re
import struct
from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from itertools import islice, product
from typing import NamedTuple

TESTED_VERSIONS = range(18, 28)
"""The minor versions of Go 1 that have passed tests/harness/worlds/test_goroutines.py."""

CALL_BYTES = 5
THREAD_OFFSET = 0x30
"""The offset of `m` in the runtime's `g`. The linker knows it too, so it does not change."""

_X86_64 = b"\x3e\0"
_BUILD_INFO = re.compile(rb"\xff Go buildinf:[\x04\x08](?:[\x02\x03]\0{16}.go1\.(\d+)|[\0-\x03])", re.DOTALL)
_TABLE_HEADER = re.compile(rb"\xff\xff\xff\0\0\x01\x08(?<=[\xf0\xf1].{7})", re.DOTALL)
_STACK_CHECK = re.compile(
    rb"(?:\x49"  # a small frame compares rsp; a larger one computes its end in r12
    rb"|(?:\x4c\x8d\x64\x24.|\x4c\x8d\xa4\x24....|\x49\x89\xe4\x49\x81\xec....(?:\x72.|\x0f\x82....))\x4d)"
    rb"\x3b\x66\x10(?:\x76(.)|\x0f\x86(....))",  # cmp with [r14 + 16], and jbe to the stub
    re.DOTALL,
)
_LOCKS_INCREMENT = re.compile(
    rb".{0,48}?[\x48\x49]\x8b[\x40-\x7f]\x30"  # load g.m
    rb".{0,8}?\xff[\x80-\x87](..\0\0)",  # increment a 32-bit field of it
    re.DOTALL,
)
"""The first statement of `runtime.entersyscallblock`, which is `g.m.locks++`."""
_NOT_OF_PROGRAM = re.compile(
    r"(?:archive|bufio|bytes|cmp|compress|container|context|crypto|database|debug|embed|encoding|errors|expvar"
    r"|flag|fmt|hash|html|image|index|internal|io|iter|log|maps|math|mime|net|os|path|plugin|reflect|regexp"
    r"|runtime|slices|sort|strconv|strings|sync|syscall|testing|text|time|type|unicode|unique|vendor|weak)"
    r"(?:[/:]|\.(?![a-z][a-z.]*/))|go[/:]|go\.[^/]*$|[^.]*$"
)
"""The standard library, parts of which run while the goroutine must not block, and the linker's own code."""
_UNWATCHED = re.compile(
    r"\.init(\.|$)|pb[./]|protobuf|golang\.org/|go\.uber\.org/|prometheus/(client|common|procfs)|opentelemetry"
)
"""Initialisers, generated code and common libraries, which would dilute the program's own functions."""
_PLAIN_NAME = re.compile(r"[\w./%~-]+")


class UnsupportedProgram(Exception):
    """The error for a program whose goroutines cannot be held. The message follows the program's name."""


class Function(NamedTuple):
    """A function that has a stub. Addresses are relative to the program's entry point."""

    name: str
    entry: int
    stub: int
    call: int
    """The address of the stub's call of `morestack`."""


@dataclass(frozen=True, slots=True)
class GoProgram:
    """The addresses in an executable that a hold needs, relative to its entry point."""

    by_entry: Mapping[int, Function]
    by_name: Mapping[str, list[Function]]
    """A generic function or a method may be compiled more than once."""
    watched: frozenset[str]
    """The functions that are reported when they are reached."""
    enter_syscall: int
    exit_syscall: int
    locks_offset: int
    """The offset of `locks` in the runtime's `m`. It is above 0 while the goroutine must not be preempted."""


def simplify_name(name: str) -> str:
    """Remove type arguments and the marks of a pointer receiver: "a.(*T[...]).F" becomes "a.T.F"."""
    return re.sub(r"\[.*\]|[(*)]", "", name)


def parse_program(image: bytes) -> GoProgram:
    """Read an ELF executable, which may be stripped or position-independent. Raises UnsupportedProgram."""
    if (build := _BUILD_INFO.search(image)) is None:
        raise UnsupportedProgram("is not a Go program")
    if image[18:20] != _X86_64:
        raise UnsupportedProgram("is not built for x86-64")
    if int(build[1] or 0) not in TESTED_VERSIONS:
        version = f"Go 1.{int(build[1])}" if build[1] else "an old or unreleased Go"
        raise UnsupportedProgram(
            f"was built by {version}, and only 1.{TESTED_VERSIONS[0]} to 1.{TESTED_VERSIONS[-1]} are tested"
        )
    for header in _TABLE_HEADER.finditer(image):
        try:
            return _locate_functions(image, [*_read_table(image, header.start() - 1)])
        except (struct.error, LookupError, ValueError, OverflowError):
            continue  # other data that looks like the header
    raise UnsupportedProgram("has no readable table of functions, and may be packed or obfuscated")


def _read_table(image: bytes, start: int) -> Iterator[tuple[str, int, int]]:
    """Yield each function's name, start and end, relative to the first function (runtime/symtab.go)."""
    count, _, _, names, _, _, _, rows = struct.unpack_from("<8Q", image, start + 8)
    for row in range(count):
        entry, record, end = struct.unpack_from("<3I", image, start + rows + 8 * row)
        name = start + names + struct.unpack_from("<I", image, start + rows + record + 4)[0]
        yield image[name : image.index(0, name)].decode(), entry, end


def _locate_functions(image: bytes, table: list[tuple[str, int, int]]) -> GoProgram:
    # A wrapper for callers in assembly has the name of its function, and comes later.
    spans = {name: (entry, end) for name, entry, end in reversed(table)}
    morestack, _ = spans["runtime.morestack_noctxt"]
    code, origin = _read_code_segment(image)

    def find_stub(text: int, entry: int, end: int) -> tuple[int, int] | None:
        if check := _STACK_CHECK.match(code, text + entry):
            stub = check.end() + _read_offset(check[1] or check[2])
            call = stub - 1
            while (call := code.find(0xE8, call + 1, text + end)) >= 0:
                if call + CALL_BYTES + _read_offset(code[call + 1 : call + CALL_BYTES]) == text + morestack:
                    return stub - origin, call - origin
        return None  # it has no check, or it is a closure, whose context only `morestack` can save

    # C code may precede the first function, and not every file records how much. One of the first stack
    # checks belongs to one of the first functions, and only the right pair leads to `morestack`.
    for check, (_, entry, _) in product(islice(_STACK_CHECK.finditer(code), 20), table[:500]):
        if find_stub(text := check.start() - entry, *spans["runtime.main"]):
            break
    else:
        raise LookupError("the table describes other code")
    enter_syscall = text + spans["runtime.entersyscallblock"][0]
    if (locks := _LOCKS_INCREMENT.match(code, enter_syscall)) is None:
        raise UnsupportedProgram("has a modified runtime, in which a pinned goroutine cannot be recognised")
    by_name: dict[str, list[Function]] = {}
    for name, entry, end in table:
        found = None if _NOT_OF_PROGRAM.match(name) else find_stub(text, entry, end)
        if found and _PLAIN_NAME.fullmatch(plain := simplify_name(name)):
            by_name.setdefault(plain, []).append(Function(plain, text + entry - origin, *found))
    return GoProgram(
        {function.entry: function for functions in by_name.values() for function in functions},
        by_name,
        watched=frozenset(name for name in by_name if not _UNWATCHED.search(name)),
        enter_syscall=enter_syscall - origin,
        exit_syscall=text + spans["runtime.exitsyscall"][0] - origin,
        locks_offset=_read_offset(locks[1]),
    )


def _read_code_segment(image: bytes) -> tuple[bytes, int]:
    """Return the segment that contains the entry point, and the entry point's offset in it."""
    entry, headers = struct.unpack_from("<QQ", image, 0x18)
    for number in range(struct.unpack_from("<H", image, 0x38)[0]):
        kind, _, start, address, _, length = struct.unpack_from("<IIQQQQ", image, headers + 56 * number)
        if kind == 1 and address <= entry < address + length:  # PT_LOAD
            return image[start : start + length], entry - address
    raise LookupError("no segment has the entry point")


def _read_offset(operand: bytes) -> int:
    return int.from_bytes(operand, "little", signed=True)
