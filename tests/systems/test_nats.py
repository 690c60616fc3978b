"""NATS JetStream's adapter: what the library's errors mean, and its settings."""

from __future__ import annotations

import pytest

from splitbrain.harness.systems import Options
from splitbrain.harness.systems.clients import Disconnected, Indeterminate, Refused
from splitbrain.harness.systems.nats import Nats, outcomes

NODES = ("n1", "n2", "n3")


def test_only_what_no_server_has_taken_is_refused() -> None:
    errors = pytest.importorskip("nats.errors")
    streams = pytest.importorskip("nats.js.errors")
    expected = (
        (errors.NoRespondersError(), Refused),
        (streams.NoStreamResponseError(), Refused),
        (streams.KeyWrongLastSequenceError(description="wrong last sequence: 7"), Refused),
        (errors.ConnectionClosedError(), Disconnected),
        (errors.TimeoutError(), Indeterminate),
        (errors.UnexpectedEOF(), Indeterminate),
        (streams.ServiceUnavailableError(code=503), Indeterminate),
        (ConnectionResetError("reset by peer"), Indeterminate),
    )
    for error, outcome in expected:
        with pytest.raises((Refused, Indeterminate)) as raised, outcomes():
            raise error
        assert raised.type is outcome, error


def test_a_stream_cannot_have_more_replicas_than_there_are_nodes() -> None:
    for replicas in ("5", "2", "many"):
        said = Nats().missing(Options(NODES, servers=3, extra={"replicas": replicas}))
        assert said is not None and "replicas" in said
