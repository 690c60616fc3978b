"""The workers of a Dask cluster, for whoever has more to do than one machine can: nights, and sweeps."""

from __future__ import annotations

from typing import Any

_CONNECT_SECONDS = 10.0


class NoCluster(Exception):
    """It cannot be used: the message says why, and what to do."""


def connect(address: str) -> Any:
    """A `distributed.Client` of the scheduler at the address, "tcp://scheduler:8786". Raises NoCluster."""
    try:
        import distributed
    except ImportError as error:
        raise NoCluster(f"--on={address}: needs Dask: pip install distributed") from error
    client: Any = distributed.Client
    try:
        return client(address, timeout=_CONNECT_SECONDS, set_as_default=False)
    except (OSError, ValueError) as error:
        raise NoCluster(f"--on={address}: there is no scheduler: {error}") from error


def threads(client: Any) -> int:
    """How much the workers do at once. While there is none, 1: something waits for the first."""
    of_workers: dict[str, int] = client.nthreads()
    return max(1, sum(of_workers.values()))
