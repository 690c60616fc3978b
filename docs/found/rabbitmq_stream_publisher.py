"""Shows that a channel gets no more confirms from a stream after a disconnection and a leader change.

    python rabbitmq_stream_publisher.py /path/to/rabbitmq/sbin

Needs pika, and the broker's Erlang on PATH. Starts three brokers on loopback in a temporary directory, and
exits with 1 if the channel stalls.
"""

# ruff: noqa: T201
from __future__ import annotations

import os
import signal
import subprocess
import sys
import tempfile
import threading
import time
from contextlib import suppress
from pathlib import Path
from typing import Any

import pika

NODES = {f"stall{number}@localhost": 5680 + number for number in (1, 2, 3)}
FIRST, SECOND, _ = NODES
WAIT_SECONDS = 40


def start(node: str, home: Path) -> subprocess.Popen[bytes]:
    environment = {
        "RABBITMQ_NODENAME": node,
        "RABBITMQ_NODE_IP_ADDRESS": "127.0.0.1",
        "RABBITMQ_NODE_PORT": str(NODES[node]),
        "RABBITMQ_CONFIG_FILE": str(home / "rabbitmq.conf"),
        "RABBITMQ_ENABLED_PLUGINS_FILE": str(home / "plugins"),
        "RABBITMQ_MNESIA_BASE": str(home),
        "RABBITMQ_LOG_BASE": str(home),
    }
    return subprocess.Popen(
        ["rabbitmq-server"], env=os.environ | environment, stdout=subprocess.DEVNULL, start_new_session=True
    )


def open_channel(node: str) -> Any:
    for _ in range(120):
        with suppress(pika.exceptions.AMQPConnectionError):
            parameters = pika.ConnectionParameters("127.0.0.1", NODES[node], heartbeat=0)
            channel = pika.BlockingConnection(parameters).channel()
            channel.confirm_delivery()
            return channel
        time.sleep(1)
    sys.exit(f"{node} did not start")


def is_confirmed(channel: Any) -> bool:
    confirmed = threading.Event()

    def publish() -> None:
        with suppress(pika.exceptions.StreamLostError):  # the brokers are killed at the end
            channel.basic_publish("", "log", b"message")  # blocks until the confirm
            confirmed.set()

    threading.Thread(target=publish, daemon=True).start()
    return confirmed.wait(WAIT_SECONDS)


def run(*command: str) -> None:
    subprocess.run(command, check=True, stdout=subprocess.DEVNULL)
    time.sleep(5)


def reproduce() -> bool:
    channels = {node: open_channel(node) for node in NODES}
    channels[FIRST].queue_declare("log", durable=True, arguments={"x-queue-type": "stream"})
    channel = channels[SECOND]
    print("at first:", is_confirmed(channel))
    run("rabbitmq-streams", "-n", FIRST, "restart_stream", "log")
    print("after a restart of the stream:", is_confirmed(channel))
    run("rabbitmqctl", "-n", SECOND, "eval", "[erlang:disconnect_node(Node) || Node <- nodes()].")
    print("after a disconnection:", is_confirmed(channel))
    run("rabbitmq-streams", "-n", FIRST, "restart_stream", "log")
    print("after another restart, on a new channel:", is_confirmed(open_channel(SECOND)))
    print("after another restart, on the old channel:", has_recovered := is_confirmed(channel))
    return not has_recovered


def main() -> None:
    with tempfile.TemporaryDirectory() as directory:
        home = Path(directory)
        os.environ["PATH"] = f"{sys.argv[1]}:{os.environ['PATH']}"
        os.environ["HOME"] = directory
        (home / ".erlang.cookie").write_text("stall")
        (home / ".erlang.cookie").chmod(0o400)
        lines = [f"cluster_formation.classic_config.nodes.{port} = {node}\n" for node, port in NODES.items()]
        (home / "rabbitmq.conf").write_text("".join(lines))
        (home / "plugins").write_text("[].")
        brokers = [start(node, home) for node in NODES]
        try:
            has_stalled = reproduce()
        finally:
            for broker in brokers:
                os.killpg(broker.pid, signal.SIGKILL)
                broker.wait()
    sys.exit(int(has_stalled))


if __name__ == "__main__":
    main()
