"""Counters that the jobs of one pool share through Dask's scheduler, while they run on different machines."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager, suppress
from typing import Any

_TIMEOUT_SECONDS = 10.0
_LOCK_SECONDS = 45.0
"""Dask frees the lock of a dead client after 30 s."""


class SharedCounts:
    """Named sets of counters in the scheduler's metadata. The first `edit` connects to the scheduler."""

    def __init__(self, address: str, name: str) -> None:
        self._address, self.name = address, name
        self._client: Any = None
        self._lock: Any = None

    @contextmanager
    def edit(self, key: str) -> Iterator[dict[str, int]]:
        """Yield one set of counters, and then store it. Other jobs wait. Raises ConnectionError."""
        with self._translate_errors():
            if self._client is None:
                self._connect()
            if not self._lock.acquire(timeout=_LOCK_SECONDS):
                raise TimeoutError("another job keeps the counters locked")
        try:
            with self._translate_errors():
                counts = dict(self._client.get_metadata([self.name, key], default={}))
            yield counts
            with self._translate_errors():
                self._client.set_metadata([self.name, key], counts)
        finally:
            with self._translate_errors():
                self._lock.release()

    def _connect(self) -> None:
        import distributed

        dask: Any = distributed
        client = self._client = dask.Client(self._address, timeout=_TIMEOUT_SECONDS, set_as_default=False)
        self._lock = dask.Semaphore(1, self.name, scheduler_rpc=client.scheduler, loop=client.loop)

    @contextmanager
    def _translate_errors(self) -> Iterator[None]:
        try:
            yield
        except Exception as error:  # Dask passes on the scheduler's own exceptions
            raise ConnectionError(f"Dask's scheduler at {self._address}: {error}") from error

    def close(self) -> None:
        if self._client is not None:
            with suppress(OSError):  # the scheduler does not respond
                self._client.close()
            self._client = self._lock = None
