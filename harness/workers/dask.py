"""Connects to a Dask cluster, on which nights and sweeps can use several machines."""

from __future__ import annotations

from typing import Any

_CONNECT_SECONDS = 10.0


class DaskClusterUnavailable(Exception):
    """The Dask cluster cannot be used. The message gives the reason and the remedy."""


def connect(address: str) -> Any:
    """Return a `distributed.Client` for an address such as "tcp://scheduler:8786".

    Raises DaskClusterUnavailable.
    """
    try:
        import distributed
    except ImportError as error:
        raise DaskClusterUnavailable(f"--on={address}: needs Dask: pip install distributed") from error
    client: Any = distributed.Client
    try:
        return client(address, timeout=_CONNECT_SECONDS, set_as_default=False)
    except (OSError, ValueError) as error:
        raise DaskClusterUnavailable(f"--on={address}: there is no scheduler: {error}") from error


def count_worker_threads(client: Any) -> int:
    """Return the total number of threads on the Dask cluster's workers.

    The result is at least 1, so that a task is queued even before any worker has joined.
    """
    of_workers: dict[str, int] = client.nthreads()
    return max(1, sum(of_workers.values()))
