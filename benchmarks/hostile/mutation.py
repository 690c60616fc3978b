"""Mutations that keep msgpack and JSON well-formed. Most byte mutations do not get past the decoder."""

from __future__ import annotations

import json
import random
import re
from collections.abc import Callable
from pathlib import Path
from typing import Any

import msgpack

from splitbrain import impl

IDS = tuple(f"00000000-0000-4000-8000-{number:012}" for number in range(4))
NAMES = ("", "a", "A", "b", "web", "n1", "a/b", "serfHealth", "\0", "ä\U0010ffff", "x" * 300, *IDS)
TEXTS = (*NAMES, "²", "-1", "9" * 30, "1ns", "9999999999h", "a..b", "[", "::1", "a\r\nb", "%ff", "nan")
NUMBERS = (0, 1, 2, 7, 255, 2**16, 2**31, 2**32 - 1, 2**63 - 1, 2**63, 2**64 - 1, -1, -(2**63))
FLOATS = (0.0, -1.5, 1e300, float("inf"), float("nan"))

_SOURCE = "".join(path.read_text() for path in sorted(Path(impl.__file__).parent.glob("[fh]*/**/*.py")))
WORDS = sorted(set(re.findall(r'"([A-Za-z_][\w-]{1,30})"', _SOURCE)))
"""The fuzzing dictionary: field names, parameters and verbs from proconsul's feature and HTTP sources."""
PARAMETERS = sorted(
    {
        word
        for line in _SOURCE.splitlines()
        if "parameters" in line
        for word in re.findall(r'"([a-z_-]+)"', line)
    }
)


class Mutator:
    def __init__(self, chance: random.Random, flip: Callable[[bytes], bytes]) -> None:
        self._chance = chance
        self.flip = flip
        """libFuzzer's own byte mutations."""

    def gossip(self, data: bytes) -> bytes:
        """Mutate a message in memberlist's dialect of msgpack. Its type bytes decode as small integers."""
        return self.msgpack(data, raw=True)

    def msgpack(self, data: bytes, raw: bool = False) -> bytes:
        try:
            unpacker = msgpack.Unpacker(raw=raw, max_buffer_size=1 << 14)
            unpacker.feed(data)
            values = list(unpacker)
            index = self._chance.choice((-1, self._chance.randrange(len(values))))
            values[index] = self._value(values[index])
            return b"".join(map(msgpack.Packer(use_bin_type=not raw).pack, values))
        except (ValueError, OverflowError, RecursionError, msgpack.UnpackException):
            return self.flip(data)

    def http(self, data: bytes) -> bytes:
        """Change the JSON body, change the end of the path, or add a parameter."""
        chance = self._chance
        head, _, body = data.partition(b"\n\n")
        if body and chance.random() < 0.1:
            return head + b"\n\n" + self.flip(body)
        if body and chance.random() < 0.8:
            try:
                return head + b"\n\n" + json.dumps(self._value(json.loads(body))).encode()
            except (ValueError, RecursionError):
                return head + b"\n\n" + self.flip(body)
        line, _, rest = data.partition(b"\n")
        value = "".join(f"%{byte:02x}" for byte in chance.choice(TEXTS).encode())
        if chance.random() < 0.3:
            return line.rpartition(b"/")[0] + f"/{value}\n".encode() + rest
        parameter = f"{'&' if b'?' in line else '?'}{chance.choice(PARAMETERS)}={value}\n"
        return line + parameter.encode() + rest

    def _value(self, value: Any) -> Any:
        chance = self._chance
        if chance.random() < 0.05:
            return self._anything()
        match value:
            case dict() if value and chance.random() < 0.9:
                key = chance.choice(list(value))
                if chance.random() < 0.1:
                    del value[key]
                    return value
                return value | {key: self._value(value[key])}
            case dict():
                return value | {chance.choice(WORDS): self._anything()}
            case list() if value:
                at = chance.randrange(len(value))
                return [*value[:at], self._value(value[at]), *value[at + (chance.random() < 0.9) :]]
            case bool():
                return not value
            case int():
                return chance.choice((value + 1, value - 1, chance.choice(NUMBERS)))
            case float():
                return chance.choice(FLOATS)
            case str() if chance.random() < 0.4:
                return self.flip(value.encode()).decode(errors="replace")
            case bytes() if chance.random() < 0.7:
                return self.gossip(value) if len(value) > 16 else self.flip(value)
            case str() | bytes():
                return chance.choice(TEXTS if chance.random() < 0.8 else WORDS)
        return self._anything()

    def _anything(self) -> Any:
        kinds: tuple[Any, ...] = (TEXTS, NUMBERS, FLOATS, (None, True, [], {}))
        value = self._chance.choice(self._chance.choice(kinds))
        for _ in range(self._chance.choice((0,) * 20 + (1, 1, 1, 60, 500))):
            value = [value]
        return value
