"""State machines with one known bug each.

"Bug N" at the start of a docstring identifies the bug in `tests/support/mutants`.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any

import msgspec

from splitbrain.impl.features.kv import PAIRS, CompareAndSet, Set
from splitbrain.impl.state import StateMachine


class MergesSnapshotIntoOldState(StateMachine):
    """Bug 34. A snapshot is merged into the existing state, so deleted keys return."""

    def restore_in_steps(self, data: bytes) -> Iterator[None]:
        pairs = self.store[PAIRS]
        before = {pair.key: pair for pair in pairs}
        yield from super().restore_in_steps(data)
        pairs.replace_all(before | {pair.key: pair for pair in pairs}, pairs.index)


class CountsModifyIndexPerKey(StateMachine):
    """Bug 60. ModifyIndex counts the writes to its key, so it restarts after a delete."""

    skips_shell_invariants = True

    def apply(self, index: int, data: bytes) -> Any:
        pairs, command = self.store[PAIRS], self.decode_command(data)
        if not isinstance(command, Set | CompareAndSet):
            return super().apply(index, data)
        before = pairs.get(command.key)
        result = super().apply(index, data)
        after = pairs.get(command.key)
        if after is not None and after is not before:
            count = 1 if before is None else before.modify_index + 1
            pairs.put(index, msgspec.structs.replace(after, modify_index=count))
        return result
