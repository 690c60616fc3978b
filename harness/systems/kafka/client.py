"""Kafka's blocking clients, on confluent-kafka. The keys "1" to "4" are the partitions of one topic.

Every error of the library is `Indeterminate`. It retries by itself, so its last error says nothing about
the earlier attempts. The harness then replaces the client, as a producer with a fatal error requires.
"""

from __future__ import annotations

import json
import time
import uuid
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from typing import Any

from splitbrain.harness.errors import ErrorCode, Indeterminate

CLIENT_PORT = 9092
TOPIC, PARTITIONS = "logs", 4

_REQUEST_SECONDS = 0.5
RETRY_SECONDS = _REQUEST_SECONDS + 1
"""When a producer has given up on a request at the latest. The library looks for timeouts once a second."""
_FETCH_WAIT_MS = 100
_CONSUMER_REQUEST_MS = _FETCH_WAIT_MS + 1000
"""A consumer's request may queue behind a waiting fetch. The library asks for a margin of one second."""
_CALL_SECONDS = 4.0
_LEAVE_SECONDS = 0.1
_POLL_RECORDS_MAX = 100

_COMMON = {
    "log_level": 0,
    "socket.timeout.ms": int(_REQUEST_SECONDS * 1000),
    "socket.connection.setup.timeout.ms": 1000,
    "socket.nagle.disable": True,
    "reconnect.backoff.max.ms": 500,
    "retry.backoff.max.ms": 300,
    "topic.metadata.refresh.interval.ms": 10_000,
}
_CONSUMER = {
    "enable.auto.commit": False,
    # A deposed leader may call a valid offset out of range. A reset would then repeat or skip messages.
    "auto.offset.reset": "error",
    "isolation.level": "read_committed",
    "fetch.wait.max.ms": _FETCH_WAIT_MS,
    "socket.timeout.ms": _CONSUMER_REQUEST_MS,
    "fetch.error.backoff.ms": 100,
    "session.timeout.ms": 4000,
    "heartbeat.interval.ms": 500,
    "max.poll.interval.ms": 8000,
}
_BY_ROLE: dict[str, dict[str, Any]] = {
    "member": {},
    "reader": {"enable.partition.eof": True, "fetch.wait.max.ms": 10},
    # With read_committed, a log would seem to end at its first open transaction.
    "end-finder": {"isolation.level": "read_uncommitted"},
}


@contextmanager
def _translate_errors() -> Iterator[None]:
    from confluent_kafka import KafkaException

    try:
        yield
    except KafkaException as error:
        raise Indeterminate(error.args[0].str(), status=error.args[0].name()) from None


class KafkaClient:
    """A `TransactionalStreaming` client. It connects its producer and its consumers at their first use."""

    def __init__(self, servers: str, awaits_all_replicas: bool) -> None:
        import confluent_kafka

        self._library: Any = confluent_kafka
        self._config = {**_COMMON, "bootstrap.servers": servers}
        self._awaits_all_replicas = awaits_all_replicas
        self._producer: Any = None
        self._consumers: dict[str, Any] = {}
        self._is_transactional = self._is_subscribed = False
        self._generation: Any = None
        self._uncommitted: list[Any] = []
        """The records that were polled under the current assignment, and after the last commit."""
        self._has_sent_positions = False

    def close(self) -> None:
        self._producer = None  # the destructor drops unsent messages
        if "member" in self._consumers:
            # With a pending rebalance, the library's `close` can wait forever with the GIL (librdkafka's
            # issue 4884). The destructor runs no callback, so a poll must complete the departure first.
            with suppress(Indeterminate, self._library.KafkaException):
                self.leave_group()
                self._consumers["member"].poll(_LEAVE_SECONDS)
            del self._consumers["member"]
        while self._consumers:
            with suppress(self._library.KafkaException):
                self._consumers.popitem()[1].close()

    # --- Streaming

    @_translate_errors()
    def send(self, key: str, message: Any) -> int:
        if self._producer is None:
            # Idempotence needs acks=all, and without it a retry would duplicate the message.
            safe, unsafe = {"enable.idempotence": True}, {"acks": 1, "retries": 0}
            self._open_producer(safe if self._awaits_all_replicas else unsafe)
        reports: list[Any] = []
        self._producer.produce(
            TOPIC, json.dumps(message), partition=int(key) - 1, on_delivery=lambda *one: reports.append(one)
        )
        self._producer.flush(_CALL_SECONDS)
        if not reports:
            raise Indeterminate("no acknowledgement", code=ErrorCode.TIMEOUT)
        error, record = reports[0]
        self._raise_if(error)
        if record.offset() is None or record.offset() < 0:
            raise Indeterminate("the acknowledgement has no offset")
        return int(record.offset())

    @_translate_errors()
    def poll(self, key: str, offset: int) -> list[tuple[int, Any]]:
        return self._read(key, offset, 0)

    @_translate_errors()
    def read_to_end(self, key: str) -> list[tuple[int, Any]]:
        ends = self._get_consumer("end-finder").get_watermark_offsets(self._locate(key), _CALL_SECONDS)
        if ends is None or min(ends) < 0:
            raise Indeterminate("the end of the log is not known")
        return self._read(key, *ends)

    @_translate_errors()
    def commit_offset(self, key: str, offset: int) -> None:
        self._commit("reader", [self._locate(key, offset)])

    @_translate_errors()
    def fetch_committed_offset(self, key: str) -> int | None:
        (found,) = self._get_consumer("reader").committed([self._locate(key)], _CALL_SECONDS)
        self._raise_if(found.error)
        return int(found.offset) if found.offset >= 0 else None

    # --- GroupStreaming

    @_translate_errors()
    def poll_group(self) -> dict[str, list[tuple[int, Any]]]:
        # No variable holds the consumer, because a traceback would keep it alive after `close`.
        if not self._is_subscribed:
            self._get_consumer("member").subscribe(
                [TOPIC], on_assign=self._on_assign, on_revoke=self._on_revoke
            )
            self._is_subscribed = True
        before, count = self._uncommitted, len(self._uncommitted)
        for _ in range(_POLL_RECORDS_MAX):
            if (record := self._consumers["member"].poll(0.005)) is None:
                break
            self._raise_if(record.error())
            self._uncommitted.append(record)
        # An abort does not rewind Kafka's consumer, so the next transaction gets the same records from here.
        start = 0 if self._is_transactional or self._uncommitted is not before else count
        polled: dict[str, list[tuple[int, Any]]] = {}
        for record in self._uncommitted[start:]:
            polled.setdefault(str(record.partition() + 1), []).append(_decode(record))
        return polled

    @_translate_errors()
    def commit_positions(self) -> int:
        ends = {record.partition(): record.offset() + 1 for record in self._uncommitted}
        positions = [self._library.TopicPartition(TOPIC, *one) for one in ends.items()]
        if positions and self._is_transactional:
            self._producer.send_offsets_to_transaction(positions, self._generation, _CALL_SECONDS)
            self._has_sent_positions = True
        elif positions:
            self._commit("member", positions)
            self._uncommitted = []
        return len(positions)

    @_translate_errors()
    def leave_group(self) -> None:
        if self._is_subscribed:
            self._consumers["member"].unsubscribe()
            self._is_subscribed = False

    @_translate_errors()
    def create_group(self) -> None:
        self._commit("member", [self._library.TopicPartition(TOPIC, one, 0) for one in range(PARTITIONS)])

    def _on_revoke(self, member: Any, partitions: list[Any]) -> None:
        self._uncommitted = []

    def _on_assign(self, member: Any, partitions: list[Any]) -> None:
        # A commit must name the generation that polled its records, or the broker cannot fence it.
        self._uncommitted, self._generation = [], member.consumer_group_metadata()
        member.assign([one for one in partitions if one.partition < PARTITIONS])

    # --- TransactionalStreaming

    @_translate_errors()
    def begin_log_transaction(self) -> None:
        if not self._is_transactional:
            self._open_producer({"transactional.id": uuid.uuid4().hex, "transaction.timeout.ms": 5000})
            self._producer.init_transactions(_CALL_SECONDS)
            self._is_transactional = True
        self._has_sent_positions = False
        self._producer.begin_transaction()

    @_translate_errors()
    def end_log_transaction(self, commit: bool) -> None:
        (self._producer.commit_transaction if commit else self._producer.abort_transaction)(_CALL_SECONDS)
        if commit and self._has_sent_positions:
            self._uncommitted = []

    def _open_producer(self, config: dict[str, Any]) -> None:
        self._producer = self._library.Producer({**self._config, "linger.ms": 0, **config})
        # Otherwise the first send may wait a second for the library's periodic lookup of topics.
        self._producer.list_topics(TOPIC, _CALL_SECONDS)

    def _get_consumer(self, role: str) -> Any:
        if role not in self._consumers:
            config = {**self._config, **_CONSUMER, "group.id": role, **_BY_ROLE[role]}
            self._consumers[role] = self._library.Consumer(config)
        return self._consumers[role]

    def _locate(self, key: str, *offset: int) -> Any:
        return self._library.TopicPartition(TOPIC, int(key) - 1, *offset)

    def _raise_if(self, error: Any) -> None:
        if error is not None:
            raise self._library.KafkaException(error)

    def _commit(self, role: str, positions: list[Any]) -> None:
        for one in self._get_consumer(role).commit(offsets=positions, asynchronous=False):
            self._raise_if(one.error)

    def _read(self, key: str, start: int, end: int) -> list[tuple[int, Any]]:
        """Read from `start` until the broker has no more, and at least to `end`."""
        reader, deadline = self._get_consumer("reader"), time.monotonic() + _CALL_SECONDS
        records = []
        reader.assign([self._locate(key, start)])
        while (left := deadline - time.monotonic()) > 0 and (record := reader.poll(left)) is not None:
            if (error := record.error()) is None:
                records.append(_decode(record))
            elif error.code() != self._library.KafkaError._PARTITION_EOF:
                self._raise_if(error)
            elif record.offset() >= end:
                reader.unassign()
                return records
        raise Indeterminate("the end of the log was not reached", code=ErrorCode.TIMEOUT)


def _decode(record: Any) -> tuple[int, Any]:
    try:
        return record.offset(), json.loads(record.value() or b"")
    except ValueError:  # the checker reports a message that no client sent
        return record.offset(), repr(record.value())


class KafkaAdmin:
    """The client that creates the topic and performs the operators' actions."""

    def __init__(self, servers: str) -> None:
        import confluent_kafka.admin

        self._library: Any = confluent_kafka
        config = {**_COMMON, "bootstrap.servers": servers, "socket.timeout.ms": 5000}
        self._admin = self._library.admin.AdminClient(config)

    def close(self) -> None:
        self._admin = None

    @_translate_errors()
    def create_topic(self, replicas: int) -> None:
        if TOPIC not in self._admin.list_topics(timeout=_CALL_SECONDS).topics:
            topic = self._library.admin.NewTopic(TOPIC, PARTITIONS, replicas)
            self._admin.create_topics([topic])[TOPIC].result()

    @_translate_errors()
    def elect_preferred_leaders(self) -> None:
        for error in self._admin.elect_leaders(self._library.ElectionType.PREFERRED).result().values():
            if error is not None and error.code() != self._library.KafkaError.ELECTION_NOT_NEEDED:
                raise self._library.KafkaException(error)

    @_translate_errors()
    def add_partition(self) -> None:
        """Add a partition. It stays empty, but makes the group rebalance."""
        count = len(self._admin.list_topics(TOPIC, _CALL_SECONDS).topics[TOPIC].partitions)
        self._admin.create_partitions([self._library.admin.NewPartitions(TOPIC, count + 1)])[TOPIC].result()
