"""Durable storage for a Raft server: its term and vote, its log, and its newest snapshot.

Rules
-----
1. Appended data is durable only after `sync` or `install_snapshot` has returned.
2. A failed write or flush is fatal (DiskFailed). It is never retried or ignored.
3. Damaged data is refused (CorruptData), never skipped. The one exception is the torn tail of a write that a
   power cut interrupted. That write was never acknowledged, so it is truncated and reported in `Storage.cut`.

`format` defines the file formats, `replay` reads the files, and `storage` writes them.
"""

from splitbrain.impl.storage.errors import CorruptData, DiskFailed, StorageError, UnknownVersion
from splitbrain.impl.storage.storage import Storage

__all__ = ["CorruptData", "DiskFailed", "Storage", "StorageError", "UnknownVersion"]
