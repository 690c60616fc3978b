"""The SSH connection to one host, which is reopened when it is lost, and helpers for its channels.

All calls block, so the cluster makes them on threads.
"""

from __future__ import annotations

import os
import shlex
import socket
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from pathlib import Path
from typing import Any, NoReturn

from splitbrain.harness import limits
from splitbrain.harness.worlds import SetupError
from splitbrain.harness.worlds.real import interception
from splitbrain.harness.worlds.ssh import known_hosts
from splitbrain.harness.worlds.ssh.host import Host

CONNECT_SECONDS = 10.0
"""The timeout for opening a TCP connection."""
_LOGIN_SECONDS = 60.0
"""The timeout for each step of the first login. A host that has accepted the connection is alive."""
_RECONNECT_SECONDS = 5.0
"""The shorter timeout for reconnecting, which must succeed before the host's watchdog ends the run."""
_THREADS = 16
"""The size of each host's thread pool. With separate pools, a slow host does not block the others."""
_CHUNK_BYTES = 1 << 16


class ConnectionLost(Exception):
    """A temporary error: the SSH connection to a host was lost, or could not be opened."""


class _UntrustedHostKeyError(Exception):
    """An error for a host key that is unknown, changed or revoked. The message has the remedy."""


class _HostKeyPolicy:
    """A host key policy for paramiko that accepts what ssh accepts, including host certificates."""

    def __init__(self, host: Host, timeout: float = _LOGIN_SECONDS) -> None:
        self._host = host
        self._timeout = timeout
        self._known = known_hosts.load_host_keys(host)

    def make_transport(self, sock: Any, **options: Any) -> Any:
        """Return a paramiko transport that prefers the key types that known_hosts lists for the host."""
        import paramiko

        types = {kind for kind, _ in self._known.plain}

        def rank_key_algorithm(algorithm: str) -> int:
            if "-cert-" in algorithm:
                return 1 if self._known.authorities else 3
            return 0 if ("ssh-rsa" if algorithm.startswith("rsa-") else algorithm) in types else 2

        class Transport(paramiko.Transport):  # type: ignore[misc]
            @property
            def preferred_keys(self) -> tuple[str, ...]:
                return tuple(sorted(super().preferred_keys, key=rank_key_algorithm))

        transport = Transport(sock, **options)
        transport.handshake_timeout = self._timeout
        return transport

    def missing_host_key(self, client: Any, name: str, key: Any) -> None:
        """Verify the server's host key against known_hosts.

        Raises _UntrustedHostKeyError if the key is not trusted.
        """
        host, known, blob = self._host, self._known, key.asbytes()
        if known.is_revoked(blob):
            raise _UntrustedHostKeyError(f"the host key of {host.endpoint} is revoked in known_hosts")
        if any(blob == one for _, one in known.plain):
            return
        if key.public_blob is not None and known.is_certificate_trusted(key.public_blob.key_blob, host):
            return
        if known.plain:
            raise _UntrustedHostKeyError(
                f"{host.endpoint} has another host key than known_hosts says: if it was reinstalled, remove "
                f"the old key (ssh-keygen -R '{known_hosts.format_host_name(host)}')"
            )
        if host.strict:
            raise _UntrustedHostKeyError(
                f"the host key of {host.endpoint} is not confirmed yet: connect once by hand (ssh -p "
                f"{host.port} {host.user}@{host.hostname})"
            )


class SshConnection:
    """The SSH connection to one host. It is opened on first use, and again after it is lost."""

    def __init__(self, node: str, host: Host) -> None:
        self.node = node
        self.host = host
        self.peer: str | None = None
        """The IP address that was dialled, or None if the route goes through a jump host or a proxy."""
        self.threads = ThreadPoolExecutor(_THREADS, node)
        """The thread pool for calls that block on this host."""
        self._answered = False
        """Whether a connection has ever succeeded."""
        self._client: Any = None
        self._lock = threading.Lock()
        self._closed = False

    def __str__(self) -> str:
        return self.node if self.node == self.host.name else f"{self.node} ({self.host.name})"

    def raise_setup_error(self, why: str) -> NoReturn:
        raise SetupError(f"{self}: {why}")

    # --- The connection

    def get_or_open_transport(self) -> Any:
        """Return the paramiko transport, reconnecting if necessary.

        Raises SetupError if authentication or the host key check fails, and ConnectionLost if the host is
        unreachable.
        """
        with self._lock:
            if self._closed:
                raise ConnectionLost("the cluster is closed")
            if self._client is not None and not self._client.get_transport().is_active():
                self._close_client()
            if self._client is None:
                self._client = self._connect(self.host)
                self._answered = True
            return self._client.get_transport()

    def close_for_reconnect(self) -> None:
        """Close an unresponsive connection, so that the next call reconnects."""
        with self._lock:
            self._close_client()

    def close(self) -> None:
        self._closed = True
        self.close_for_reconnect()
        self.threads.shutdown(wait=False)

    def _close_client(self) -> None:
        if self._client is not None:
            self._client.close()
            self._client = None

    @property
    def _connect_timeout(self) -> float:
        return self._get_timeout(CONNECT_SECONDS)

    def _get_timeout(self, first_seconds: float) -> float:
        if self._answered:
            return limits.scale_silence_timeout(_RECONNECT_SECONDS)
        return limits.get_setup_timeout(first_seconds)

    def _connect(self, host: Host) -> Any:
        import paramiko

        client = paramiko.SSHClient()
        timeout, began = self._get_timeout(_LOGIN_SECONDS), time.monotonic()
        check = _HostKeyPolicy(host, timeout)
        client.set_missing_host_key_policy(check)  # the client knows no keys, so it passes every one to this
        keys = [path for path in (str(Path(key).expanduser()) for key in host.keys) if os.path.exists(path)]
        where = f"{host.hostname}:{host.port}"

        def explain(why: str, seconds: float) -> str:
            """Add the remedy if `seconds` have passed. paramiko's timeouts have no class of their own."""
            is_slow = not self._answered and time.monotonic() - began >= seconds
            return f"{why}; {limits.SETUP_REMEDY}" if is_slow else why

        try:
            client.connect(
                host.hostname,
                host.port,
                host.user,
                key_filename=keys or None,
                look_for_keys=not host.keys,  # as `ssh -i` does
                sock=self._open_socket(host),
                timeout=timeout,
                banner_timeout=timeout,
                auth_timeout=timeout,
                transport_factory=check.make_transport,
            )
        except _UntrustedHostKeyError as error:
            self._close_client_and_raise(client, str(error))
        except paramiko.AuthenticationException as error:
            self._close_client_and_raise(
                client,
                explain(
                    f"{where} accepts none of your keys for the user {host.user} ({error}): ssh-copy-id -p "
                    f"{host.port} {host.user}@{host.hostname}",
                    timeout,
                ),
            )
        except paramiko.ChannelException as error:
            client.close()
            raise ConnectionLost(f"{where} is unreachable from its jump host: {error.text}") from error
        except paramiko.SSHException as error:
            client.close()
            raise ConnectionLost(
                explain(f"{where} failed the SSH handshake: {error}", self._connect_timeout)
            ) from error
        except EOFError as error:
            client.close()
            raise ConnectionLost(explain(f"{where} has closed the connection", timeout)) from error
        except OSError as error:
            client.close()
            why = f"no SSH server answers at {where}: {error.strerror or error}"
            raise ConnectionLost(explain(why, self._connect_timeout)) from error
        return client

    def _close_client_and_raise(self, client: Any, why: str) -> NoReturn:
        client.close()
        self.raise_setup_error(why)

    def _open_socket(self, host: Host) -> Any:
        """Return a socket to the host's SSH server: direct, through a jump host, or through a
        ProxyCommand."""
        import paramiko

        if host.command is not None:
            return paramiko.ProxyCommand(shlex.join(["sh", "-c", f"exec {host.command}"]))  # as ssh does
        if host.jump is not None:
            before = self._connect(host.jump)
            channel = before.get_transport().open_channel(
                "direct-tcpip", (host.hostname, host.port), ("", 0), timeout=self._connect_timeout
            )
            channel.before = before  # keep the jump host's client alive as long as the channel
            return channel
        # A name may resolve to several machines, so reconnect to the same address.
        there = self.peer if host is self.host and self.peer is not None else host.hostname
        with interception.exempt_thread():
            sock = socket.create_connection((there, host.port), timeout=self._connect_timeout)
        sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        if host is self.host:
            self.peer = sock.getpeername()[0]
        return sock

    def open_forwarded_connection(self, address: str, port: int) -> Any:
        """Open a forwarded TCP connection from the host to `address` and `port`. Raises OSError."""
        import paramiko

        try:
            return self.get_or_open_transport().open_channel(
                "direct-tcpip",
                (address, port),
                ("", 0),
                timeout=limits.scale_silence_timeout(CONNECT_SECONDS),
            )
        except paramiko.ChannelException as error:
            if error.code == 1:  # RFC 4254, 5.1: administratively prohibited
                self.raise_setup_error(
                    "its SSH server forbids forwarding: AllowTcpForwarding yes, in /etc/ssh/sshd_config"
                )
            raise ConnectionRefusedError(str(error)) from error
        except (paramiko.SSHException, EOFError, ConnectionLost) as error:
            raise OSError(str(error) or "the connection was lost") from error


def send(channel: Any, data: bytes) -> None:
    """Send all of `data` on an SSH channel.

    Raises OSError if the connection is lost. paramiko's EOFError is converted to ConnectionResetError.
    """
    try:
        channel.sendall(data)
    except EOFError as error:
        raise ConnectionResetError("the connection is lost") from error


def close(channel: Any) -> None:
    """Close the channel, ignoring errors from a lost connection."""
    with suppress(EOFError, OSError):
        channel.close()


def open_relay_socket(channel: Any) -> socket.socket:
    """Return a local socket that is connected to an SSH channel.

    Two background threads copy the data between them.
    """
    ours, theirs = socket.socketpair()
    channel.settimeout(None)

    def copy_socket_to_channel() -> None:
        with suppress(OSError):  # the other direction reports the failure
            while data := theirs.recv(_CHUNK_BYTES):
                send(channel, data)
        close(channel)

    def copy_channel_to_socket() -> None:
        with suppress(OSError):
            while data := channel.recv(_CHUNK_BYTES):
                theirs.sendall(data)
        with suppress(OSError):
            theirs.shutdown(socket.SHUT_RDWR)
        inward.join()
        theirs.close()

    inward = threading.Thread(target=copy_socket_to_channel, daemon=True)
    inward.start()
    threading.Thread(target=copy_channel_to_socket, daemon=True).start()
    return ours
