"""The exceptions of a server's storage. The agent must stop after any of them."""

from __future__ import annotations


class StorageError(Exception):
    """The server's storage cannot be used."""


class CorruptData(StorageError):
    """The data on disk differs from what was written.

    Do not repair it by hand, because the server may have acknowledged the damaged data. Remove the server
    from the cluster, empty its data directory, and let it join as a new one.
    """

    def __init__(self, file: str, offset: int, why: str) -> None:
        super().__init__(f"{file}, offset {offset}: {why}")
        self.file = file
        self.offset = offset
        """The byte offset of the damaged header, batch or content in the file."""
        self.why = why


class UnknownVersion(CorruptData):
    """The file has a newer format. Keep the data directory as it is, and start the newer release."""


class DiskFailed(StorageError):
    """The operating system could not read, write or flush (ENOSPC, EIO, ...).

    The disk's content is then unknown, so `Storage` refuses further calls until it is reopened. Free some
    space or replace the disk, and restart the agent.
    """

    def __init__(self, file: str, errno: int | None, why: str) -> None:
        super().__init__(f"{file}: {why}")
        self.file = file
        self.errno = errno
        """The errno of the failed system call; None if the write's task was cancelled."""
        self.why = why
