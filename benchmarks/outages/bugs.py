"""The published bugs, each with its application, its two releases and its signature.

A model chose them from the libraries' issues and changelogs. Directed runs settled the list, before any
hunt.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import Literal

Side = Literal["affected", "fixed"]
SIDES: tuple[Side, ...] = ("affected", "fixed")


@dataclass(frozen=True, kw_only=True)
class Bug:
    """A library's bug that a fault of one service sets off."""

    name: str
    title: str
    source: str
    """The address of the published report."""
    app: str
    """The directory in apps/."""
    registry: Literal["pypi", "npm"]
    package: str
    affected: str
    fixed: str
    requirements: tuple[str, ...] = ()
    """The application's other packages, with exact versions in the registry's notation."""
    keys: tuple[str, ...]
    """The keys of the failures that the bug causes."""
    service: str
    faults: tuple[str, ...]
    """The kinds of faults on `service` that can set the bug off."""
    nemesis: str
    """The faults of the directed run. No hunt gets them."""
    seconds: int
    """The time limit of the directed run."""
    rate: int = 5
    """The operations per second of the directed run."""

    def get_version(self, side: Side) -> str:
        return self.affected if side == "affected" else self.fixed


_BULLMQ = "https://github.com/taskforcesh/bullmq"
_PSYCOPG = "https://github.com/psycopg/psycopg"
_REDIS_PY = "https://github.com/redis/redis-py"
_STOPS = ("kill", "terminate", "power", "readdress")

BUGS = (
    Bug(
        name="redis-py-pool",
        title="The blocking pool deadlocks after a failed connection",
        source=f"{_REDIS_PY}/issues/3056",
        app="newsletter",
        registry="pypi",
        package="redis",
        affected="5.0.1",
        fixed="5.0.8",
        requirements=("aiohttp==3.10.11",),
        keys=("not-recovered",),
        service="redis",
        faults=(*_STOPS, "pause", "partition"),
        nemesis="kill:redis[start=2 duration=3]",
        seconds=10,
    ),
    Bug(
        name="redis-py-cancel",
        title="A cancelled command's response goes to the next command",
        source=f"{_REDIS_PY}/issues/2624",
        app="orders",
        registry="pypi",
        package="redis",
        affected="4.5.1",
        fixed="4.5.5",
        requirements=("aiohttp==3.10.11",),
        keys=("not-empty:mispriced",),
        service="redis",
        faults=("pause", "partition"),
        nemesis="pause:redis[start=2 duration=5]",
        seconds=12,
    ),
    Bug(
        name="kombu",
        title="Celery's worker stops consuming after it reconnects",
        source="https://github.com/celery/celery/issues/8990",
        app="celery",
        registry="pypi",
        package="kombu",
        affected="5.3.7",
        fixed="5.4.2",
        requirements=("celery==5.3.6", "redis==5.0.8"),
        keys=("not-empty:waiting",),
        service="redis",
        # If Redis vanishes silently, the fixed release hangs too: `Channel.close` waits for its BRPOP.
        faults=("kill", "terminate"),
        nemesis="kill:redis[start=2 duration=10]",
        seconds=25,
        rate=15,  # the bug waits for a garbage collection
    ),
    Bug(
        name="psycopg-give-up",
        title="The pool never grows again once it has given up reconnecting",
        source=f"{_PSYCOPG}/issues/370",
        app="ledger",
        registry="pypi",
        package="psycopg-pool",
        affected="3.1.1",
        fixed="3.1.2",
        requirements=("psycopg==3.1.1",),
        keys=("not-recovered",),
        service="db",
        faults=(*_STOPS, "pause", "partition"),
        nemesis="kill:db[start=2 duration=45]",
        seconds=52,
    ),
    Bug(
        name="psycopg-cancel",
        title="The pool loses connections to cancelled requests",
        source=f"{_PSYCOPG}/issues/509",
        app="signups",
        registry="pypi",
        package="psycopg-pool",
        affected="3.1.6",
        fixed="3.1.7",
        requirements=("psycopg==3.1.8", "aiohttp==3.10.11"),
        keys=("not-recovered",),
        service="db",
        faults=(*_STOPS, "pause", "partition"),
        nemesis="kill:db[start=2 duration=6]",
        seconds=14,
    ),
    Bug(
        name="bullmq-watchdog",
        title="The worker's watchdog cancels its reconnection",
        source=f"{_BULLMQ}/issues/4585",
        app="bullmq",
        registry="npm",
        package="bullmq",
        affected="6.1.2",
        fixed="6.9.0",
        requirements=("ioredis@5.11.1",),
        keys=("missing-ids:sent",),
        service="redis",
        faults=("kill", "terminate"),
        nemesis="kill:redis[start=2 duration=12]",
        seconds=18,
    ),
    Bug(
        name="bullmq-half-open",
        title="The worker waits for ever on a connection that Redis has forgotten",
        source=f"{_BULLMQ}/pull/2543",
        app="bullmq",
        registry="npm",
        package="bullmq",
        affected="5.7.6",
        fixed="5.7.15",  # 5.7.7 has the fix, but its worker then hangs after a kill
        requirements=("ioredis@5.4.1",),
        keys=("missing-ids:sent",),
        service="redis",
        faults=("power",),
        nemesis="power:redis[start=3 duration=3]",
        seconds=15,
    ),
    Bug(
        name="bullmq-unblocked",
        title="An error response ends the worker's loop",
        source=f"{_BULLMQ}/issues/648",
        app="bullmq",
        registry="npm",
        package="bullmq",
        affected="1.39.3",
        fixed="1.40.0",
        requirements=("ioredis@4.28.0",),
        keys=("missing-ids:sent",),
        service="redis",
        faults=("request:error",),
        nemesis="request:error:unblocked:redis[start=3 duration=2]",
        seconds=12,
    ),
    Bug(
        name="grpc-js",
        title="The client never resolves its server's name again",
        source="https://github.com/grpc/grpc-node/issues/2094",
        app="grpc",
        registry="npm",
        package="@grpc/grpc-js",
        affected="1.6.4",
        fixed="1.6.5",
        keys=("not-recovered",),
        service="journal",
        faults=("readdress",),
        nemesis="readdress:journal[start=2 duration=5]",
        seconds=15,
    ),
)
