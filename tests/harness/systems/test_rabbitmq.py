"""RabbitMQ's adapter: what the library's errors mean, and the settings that it takes."""

from __future__ import annotations

import asyncio
import shutil
import subprocess
from pathlib import Path
from types import SimpleNamespace
from unittest.mock import Mock

import pytest

from splitbrain.harness.systems import Options
from splitbrain.harness.systems.clients import Disconnected, Indeterminate, Refused
from splitbrain.harness.systems.rabbitmq.adapter import SETTLED, START, RabbitMQ
from splitbrain.harness.systems.rabbitmq.client import translate_errors
from splitbrain.harness.systems.rabbitmq.log import _ConfirmModeChannel
from splitbrain.harness.systems.rabbitmq.settings import (
    build_queue_arguments,
    find_unsupported_setting,
    render_config,
)

NODES = ("n1", "n2", "n3")


def test_only_a_message_that_came_back_is_refused_once_it_was_sent() -> None:
    errors = pytest.importorskip("pika.exceptions")
    expected = (
        (errors.UnroutableError([]), Refused),
        (errors.NackError([]), Indeterminate),
        (errors.ChannelClosedByBroker(404, "the queue is down"), Indeterminate),
        (errors.StreamLostError("reset by peer"), Indeterminate),
        (ConnectionResetError("reset by peer"), Indeterminate),
    )
    for error, outcome in expected:
        with pytest.raises((Refused, Indeterminate)) as raised, translate_errors(Indeterminate):
            raise error
        assert raised.type is outcome, error
    with pytest.raises(Disconnected), translate_errors(Disconnected):
        raise errors.ChannelClosedByBroker(404, "the queue is down")


def test_a_wrong_setting_is_answered_with_the_right_ones() -> None:
    for name, value, known in (
        ("queue", "mirrored", "quorum, classic-mirrored"),
        ("partitions", "ignore", "autoheal"),
    ):
        said = RabbitMQ().find_setup_problem(Options(NODES, servers=3, extra={name: value}))
        assert said is not None and value in said and known in said


@pytest.mark.parametrize(("slogan", "starts"), [("application_start_failure", 2), ("out of memory", 1)])
def test_only_a_failed_boot_is_retried_though_it_exits_with_0(
    slogan: str, starts: int, tmp_path: Path
) -> None:
    server = ["sh", "-c", f"echo started; echo Slogan: {slogan} > erl_crash.dump"]
    assert (
        subprocess.check_output(["sh", "-c", START, "sh", *server], cwd=tmp_path).count(b"started") == starts
    )


@pytest.mark.parametrize(
    ("version", "setting", "message"),
    [
        ("3.10.8", {"queue": "classic-mirrored"}, None),
        ("4.2.5", {"queue": "classic-mirrored"}, "no mirrored queues"),
        ("4.2.5", {"partitions": "autoheal"}, None),
        ("4.3.0", {"partitions": "autoheal"}, "ignores"),
        ("4.3.0", {}, None),
    ],
)
def test_a_setting_that_the_version_lacks_is_reported(
    version: str, setting: dict[str, str], message: str | None
) -> None:
    found = find_unsupported_setting(Options(NODES, servers=3, extra=setting), version)
    assert found is None if message is None else message in str(found)


@pytest.mark.skipif(shutil.which("erl") is None, reason="Erlang is not installed")
def test_a_broker_without_a_list_of_partitions_settles(tmp_path: Path) -> None:
    """Like RabbitMQ 4.3, this Erlang node has no `rabbit_node_monitor:partitions/0`."""
    module = "-module(rabbit_nodes).\n-export([all_running/0]).\nall_running() -> [a, b, c].\n"
    (tmp_path / "rabbit_nodes.erl").write_text(module)
    program = f'compile:file(rabbit_nodes), io:format("~p", [{SETTLED.removesuffix(".")}]), halt().'
    assert subprocess.check_output(["erl", "-noshell", "-eval", program], cwd=tmp_path) == b"{3,[]}"


def test_a_setting_goes_to_the_configuration_or_to_the_queue():
    extra = {"net_ticktime": "9", "x-quorum-initial-group-size": "5", "log": "stream"}
    options = Options(NODES, servers=3, extra=extra)
    text = render_config(options, ["rabbit@a"], "4.2.5")
    assert text.count("net_ticktime") == 1 and text.endswith("net_ticktime = 9\n")
    assert build_queue_arguments(options, "quorum")["x-quorum-initial-group-size"] == 5


def test_weaker_settings_weaken_the_promises():
    def promise(**extra):
        return RabbitMQ().promises(Options(NODES, servers=3, extra=extra))["stream"]

    assert promise().is_unconditional
    assert RabbitMQ().promises(Options(NODES, servers=3, extra={"x-max-length": "5"})) == {}
    assert [one.after for one in promise(log="stream").unless] == ["power cut"]


def test_a_multiple_confirm_skips_rejected_messages_and_covers_earlier_publishes():
    spec = pytest.importorskip("pika.spec")

    async def publish():
        channel = _ConfirmModeChannel(None)
        channel.channel = Mock()
        assert await channel.publish(["a", "b", "c", "d"], 0) == []
        channel._record_publisher_confirm(SimpleNamespace(method=spec.Basic.Nack(2)))
        channel._record_publisher_confirm(SimpleNamespace(method=spec.Basic.Ack(3, multiple=True)))
        return await channel.publish([], 60)

    assert asyncio.run(publish()) == [(None, "a"), (None, "c")]


def test_the_erlang_beside_the_server_is_preferred(tmp_path):
    for name, text in (("erl", "echo beside"), ("rabbitmq-server", "erl")):
        (tmp_path / name).write_text(f"#!/bin/sh\n{text}\n")
        (tmp_path / name).chmod(0o755)
    command = ["sh", "-c", START, "sh", str(tmp_path / "rabbitmq-server")]
    assert subprocess.check_output(command, cwd=tmp_path) == b"beside\n"
