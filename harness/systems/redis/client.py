"""A workload's client of a Redis master, which it finds through the sentinels or by asking the servers."""

from __future__ import annotations

import json
from collections.abc import Sequence
from contextlib import suppress
from typing import Any, cast

from splitbrain.harness.systems.clients import Disconnected, Indeterminate, Refused
from splitbrain.harness.systems.redis.objects import RedisObjects
from splitbrain.harness.worlds.endpoints import USUAL, Endpoints

with suppress(ImportError):  # the adapter's `find_setup_problem` reports it
    import redis
    from redis.backoff import NoBackoff
    from redis.exceptions import ReadOnlyError, RedisError, ResponseError
    from redis.retry import Retry
    from redis.sentinel import Sentinel

WAIT_MS = 500
"""How long a client waits for replicas to confirm a write."""
ANSWER_SECONDS = 1.0
"""The timeout of a command."""

CAS = (
    "if redis.call('GET', KEYS[1]) ~= ARGV[1] then return 0 end redis.call('SET', KEYS[1], ARGV[2]) return 1"
)
SCAN = """local found = {}
for _, key in ipairs(redis.call('KEYS', KEYS[1] .. '*')) do
    found[#found + 1] = key
    found[#found + 1] = redis.call('GET', key)
end
return found"""


class RedisKV(RedisObjects):
    """A workload's key-value client for Redis. It stores values as JSON.

    It connects to the current master, and stays with that node even after a failover. The argument `replicas`
    is the number of replicas that must confirm each write.
    """

    def __init__(self, sentinels: Sequence[str], replicas: int = 0, endpoints: Endpoints = USUAL) -> None:
        discovery = Sentinel(
            [(one, endpoints.get_port(26379)) for one in sentinels],
            socket_timeout=ANSWER_SECONDS / 2,
            retry=Retry(NoBackoff(), 0),
        )
        self._master = discovery.master_for("main", socket_timeout=ANSWER_SECONDS)
        self._replicas = replicas
        try:
            self._master.ping()
        except RedisError as error:
            self.close()
            raise Refused(f"no master: {error}") from error

    def read(self, key: str) -> Any:
        return _decode_json_value(self._execute("GET", key))

    def write(self, key: str, value: Any) -> None:
        self._execute_write("SET", key, json.dumps(value))

    def delete(self, key: str) -> None:
        self._execute_write("DEL", key)

    def cas(self, key: str, old: Any, new: Any) -> bool:
        if old is None:
            return bool(self._execute_write("SET", key, json.dumps(new), "NX"))
        return bool(self._execute_write("EVAL", CAS, 1, key, json.dumps(old), json.dumps(new)))

    def scan(self, prefix: str) -> dict[str, Any]:
        found = self._execute("EVAL", SCAN, 1, prefix)
        return {key.decode(): json.loads(value) for key, value in zip(found[::2], found[1::2], strict=True)}

    def add(self, key: str, amount: int) -> None:
        self._execute_write("INCRBY", key, amount)

    def read_counter_value(self, key: str) -> int:
        return int(self._execute("GET", key) or 0)

    def generate_unique_id(self, name: str) -> int:
        """Return a new unique id, by incrementing the key `name`."""
        return int(self._execute_write("INCR", name))

    def enqueue(self, queue: str, element: Any) -> None:
        self._execute_write("RPUSH", queue, json.dumps(element))

    def dequeue(self, queue: str) -> Any:
        return _decode_json_value(self._execute_write("LPOP", queue))

    def apply_to_collection(self, key: str, function: str, argument: int | None) -> Any:
        match function:
            case "push" | "append":
                return self._execute_write("RPUSH", key, argument) - 1
            case "pop":
                return _decode_json_value(self._execute_write("RPOP", key))
            case "read":
                return _decode_json_value(self._execute("LINDEX", key, argument))
            case "tail":
                return self._execute("LLEN", key)
            case "insert":
                return self._execute_write("ZADD", key, argument, argument)
            case "delete-min":
                return _decode_json_value(
                    self._execute_write("EVAL", "return redis.call('ZPOPMIN', KEYS[1])[1]", 1, key)
                )
            case "add":
                return bool(self._execute_write("SADD", key, argument))
            case "remove":
                return bool(self._execute_write("SREM", key, argument))
            case "contains":
                return bool(self._execute("SISMEMBER", key, argument))
        raise ValueError(f"no such operation on a collection: {function}")

    def close(self) -> None:
        self._master.close()

    def _has_command(self, name: str) -> bool:
        # As bytes, so that redis-py does not parse the reply: it fails on an unknown command.
        return bool(self._execute(b"COMMAND", "INFO", name)[0])

    def _execute_write(self, *command: Any) -> Any:
        return self._execute(*command, replicas=self._replicas)

    def _execute(self, *command: Any, replicas: int = 0) -> Any:
        """Send a command to the master, and return its reply.

        If `replicas` is not 0, also wait for that many replicas to confirm the write, and raise Indeterminate
        if fewer do.
        """
        with self._master.pipeline(transaction=False) as pipeline:  # WAIT covers only its own connection
            pipeline.execute_command(*command)
            if replicas:
                pipeline.execute_command("WAIT", replicas, WAIT_MS)
            try:
                reply, *confirmed = pipeline.execute(raise_on_error=False)
            except RedisError as error:
                if isinstance(error.__context__, ReadOnlyError):
                    raise Disconnected(str(error)) from error
                raise Indeterminate(str(error)) from error
        if isinstance(reply, ReadOnlyError):  # the master was deposed
            raise Disconnected(str(reply))
        if isinstance(reply, ResponseError):
            raise Refused(str(reply))
        if confirmed and (isinstance(confirmed[0], ResponseError) or confirmed[0] < replicas):
            raise Indeterminate(f"of {replicas} replicas, {confirmed[0]} confirmed the write")
        return reply


class DirectRedisKV(RedisKV):
    """A client that needs no sentinel. It connects to the first of `servers` that says it is a master."""

    def __init__(
        self, servers: Sequence[str], replicas: int, endpoints: Endpoints, password: str | None
    ) -> None:
        self._replicas = replicas
        why = "none of the nodes is one"
        for address in servers:
            self._master = redis.Redis(
                address,
                endpoints.get_port(6379),
                password=password,
                socket_timeout=ANSWER_SECONDS,
                socket_connect_timeout=ANSWER_SECONDS / 4,
                retry=Retry(NoBackoff(), 0),
                **build_tls_arguments(endpoints),
            )
            try:
                if cast(Any, self._master.role())[0] == b"master":
                    return
            except RedisError as error:
                why = str(error)
            self.close()
        raise Refused(f"no master: {why}")


def build_tls_arguments(endpoints: Endpoints) -> dict[str, Any]:
    """Return redis-py's keyword arguments for the TLS of `endpoints`."""
    if not endpoints.has_tls:
        return {}
    return {
        "ssl": True,
        "ssl_cert_reqs": "none",
        "ssl_check_hostname": False,
        "ssl_certfile": endpoints.certificate,
        "ssl_keyfile": endpoints.key,
    }


def _decode_json_value(value: bytes | None) -> Any:
    return None if value is None else json.loads(value)
