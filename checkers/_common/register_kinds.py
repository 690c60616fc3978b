"""The codes of the operations on a register, as stored in `RegisterOperations.kind`."""

from __future__ import annotations

READ, WRITE, CAS, FAILED_CAS = range(4)
