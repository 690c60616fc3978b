"""An agent as a program that turns a command line into an exit code, on any implementation of the ports.

`impl.__main__` runs it on the real ports. A simulator runs it on simulated ports, by a convention that any
asyncio program can follow: a module's `program(arguments)` parses the command line and returns the callable
to run. Its optional `watch` attribute creates the invariant checker for all such processes of a cluster.

Exit codes (sysexits.h, where it has one)
-----------------------------------------
0   the agent stopped on request
64  the command line is wrong
65  a configuration file or a file of the data directory is broken, or has a newer format
70  a bug, or a violated Raft invariant: the log has the details
71  an operating system error: a port in use, a full or failing disk, a directory in use
"""

from __future__ import annotations

import asyncio
import errno
import logging
import os
import signal
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field, replace
from typing import TYPE_CHECKING, ClassVar

from splitbrain.impl.config import LOG_LEVELS, AgentConfig, BrokenConfig
from splitbrain.impl.dns import server as dns
from splitbrain.impl.http.server import HttpServer, start_http_server
from splitbrain.impl.ports import Ports
from splitbrain.impl.requests import RequestFailed
from splitbrain.impl.server import member_file
from splitbrain.impl.server.agent import Agent
from splitbrain.impl.server.data_directory import refuse_files_from_newer_release
from splitbrain.impl.server.watch_runner import WatchRunner
from splitbrain.impl.settings.flags import UsageError
from splitbrain.impl.settings.load import assign_node_id, load_agent_config
from splitbrain.impl.state import StateError
from splitbrain.impl.storage import CorruptData, DiskFailed, UnknownVersion
from splitbrain.impl.telemetry import logs
from splitbrain.impl.tls.settings import InvalidTlsConfig, TlsContexts

if TYPE_CHECKING:
    from splitbrain.impl.simulation.watch import ClusterInvariantChecker

OK, USAGE_ERROR, BROKEN_INPUT, BUG, MACHINE_ERROR = 0, 64, 65, 70, 71

STOP_SECONDS = 9.0
"""How long a graceful leave may take (clients of agents expect them to be gone within 10 s)."""

log = logging.getLogger("agent")

AgentFactory = Callable[[AgentConfig, Ports], Agent]


class FatalError(Exception):
    """A fatal error with its exit `code`. The message gives the cause and the remedy."""

    def __init__(self, code: int, text: str) -> None:
        super().__init__(text)
        self.code = code


@dataclass
class AgentRunner:
    """The program that starts one agent, runs it and shuts it down. `make` creates the agent; tests pass a
    factory with a known bug."""

    config: AgentConfig
    warnings: list[str]
    make: AgentFactory = Agent
    arguments: Sequence[str] = ()
    """The command-line arguments, from which a reload finds the configuration files."""
    agent: Agent | None = None
    """The agent; None before the program runs."""
    set_log_level: Callable[[str], None] = lambda level: None
    """Sets the process's log level. The default does nothing, because simulated agents share one process."""
    side_files: ClassVar[frozenset[str]] = frozenset(member_file.FILES.values())
    """The files whose writes must not shift the simulator's faults of the log."""
    _watches: WatchRunner = field(init=False, repr=False)

    @staticmethod
    def watch() -> ClusterInvariantChecker:
        """Return a new invariant checker. The simulator uses one checker for all agents of a cluster."""
        from splitbrain.impl.simulation.watch import ClusterInvariantChecker

        return ClusterInvariantChecker()

    def create_log_handler(self) -> logging.Handler:
        """Return a handler for standard error. The simulator passes it this agent's records."""
        handler = logs.configure_handler(logging.StreamHandler(), self.config.log)
        handler.setLevel(LOG_LEVELS[self.config.log_level])
        return handler

    async def __call__(self, ports: Ports) -> int:
        """Run the agent, and return 0 after it has stopped on request. Raises FatalError."""
        try:
            await self._run_agent_until_stopped(ports)
        except (BrokenConfig, InvalidTlsConfig) as error:
            raise FatalError(BROKEN_INPUT, str(error)) from error
        except StateError as error:
            raise FatalError(BROKEN_INPUT, str(error)) from error
        except UnknownVersion as error:
            text = (
                f"{self.config.data_dir}: {error}. Keep the data directory as it is. "
                "If no newer version has run here, the file's header is damaged."
            )
            raise FatalError(BROKEN_INPUT, text) from error
        except CorruptData as error:
            text = (
                f"{self.config.data_dir}: {error}. Do not repair it by hand: remove this server from the "
                "cluster, empty its data directory, and start it again as a new one."
            )
            raise FatalError(BROKEN_INPUT, text) from error
        except DiskFailed as error:
            text = f"{self.config.data_dir}: {error}: make room, or replace the disk"
            raise FatalError(MACHINE_ERROR, text) from error
        except OSError as error:
            raise FatalError(MACHINE_ERROR, explain_os_error(error)) from error
        except Exception as error:
            log.exception("a bug")
            raise FatalError(BUG, f"{type(error).__name__}: {error}") from error
        return OK

    async def _run_agent_until_stopped(self, ports: Ports) -> None:
        """Start the agent and its interfaces, run until it stops, and shut everything down."""
        for warning in self.warnings:
            log.warning("%s", warning)
        refuse_files_from_newer_release(ports.disk)
        agent = self.agent = self.make(await assign_node_id(self.config, ports), ports)
        agent.reload_config = self.reload_config
        self._watches = WatchRunner(agent, ports)
        try:
            # Start the API first, so that polling clients see the agent and a port conflict is reported at
            # once.
            api = await start_http_server(agent, ports)
            try:
                names = await self._start_dns_server(agent, ports)
                try:
                    await agent.start()
                    self._watches.set_watches(agent.config.watches, agent.tokens.default)
                    _install_signal_handlers(agent, api)
                    await agent.run()
                finally:
                    names.close()
                    await self._watches.close()
            except Exception:
                api.abort()  # A failed agent completes no request, so waiting would only delay the exit.
                raise
            finally:
                await api.close()
        finally:
            await agent.stop(leave=False)

    async def _start_dns_server(self, agent: Agent, ports: Ports) -> dns.DnsServer:
        return await dns.start_dns_server(agent, ports)  # a method, so that an invariant can observe it

    async def reload_config(self) -> Sequence[str]:
        """Reload the configuration files, and return the changed keys that need a restart.

        If reloading fails, raise RequestFailed and keep the old configuration.
        """
        agent = self.agent
        assert agent is not None
        try:
            written, warnings = load_agent_config(self.arguments)
        except (UsageError, BrokenConfig) as error:
            raise RequestFailed(f"the configuration was not reloaded: {error}") from error
        written = replace(written, node_id=written.node_id.lower() or agent.config.node_id)
        config, waiting = agent.config.merge_reloadable_settings(written)
        try:
            contexts = TlsContexts(config.tls)  # Reread the certificates even if their paths are unchanged.
            await agent.local.reload_definitions(config)
        except InvalidTlsConfig as error:
            raise RequestFailed(f"the configuration was not reloaded: {error}") from error
        except OSError as error:
            raise RequestFailed(f"the configuration was not reloaded: {explain_os_error(error)}") from error
        agent.tls = contexts
        agent.config = config
        agent.tokens.apply_config(config.acl)
        agent.limits.apply_config(config.rate_limits)
        self._watches.set_watches(config.watches, agent.tokens.default)
        self.set_log_level(config.log_level)
        log.info("read the configuration again")
        if waiting:
            warnings.append(f"restart the agent to apply the changes to {', '.join(waiting)}")
        for warning in warnings:
            log.warning("%s", warning)
        return waiting


def program(arguments: Sequence[str], make: AgentFactory = Agent) -> AgentRunner:
    """Parse an agent's command line, load its configuration, and return an `AgentRunner` for it.

    `arguments` must start with "agent". Raises FatalError if they or the configuration are invalid.
    """
    if arguments[:1] != ["agent"]:
        raise FatalError(USAGE_ERROR, "expected: agent ...")
    try:
        config, warnings = load_agent_config(arguments[1:])
    except UsageError as error:
        raise FatalError(USAGE_ERROR, str(error)) from error
    except BrokenConfig as error:
        raise FatalError(BROKEN_INPUT, str(error)) from error
    return AgentRunner(config, warnings, make, arguments[1:])


def explain_os_error(error: OSError) -> str:
    """Return the message for an OS error, with a hint at the relevant flags."""
    text = str(error)
    if error.errno in (errno.EADDRINUSE, errno.EADDRNOTAVAIL):
        ports = "-http-port, -dns-port, -server-port, -serf-lan-port and -serf-wan-port"
        return f"{text}: see -bind, -client, {ports}"
    return f"{text}: see -data-dir" if error.filename else text


def _install_signal_handlers(agent: Agent, api: HttpServer) -> None:
    """Make SIGHUP reload the configuration, and make SIGINT and SIGTERM stop the agent gracefully.

    A second SIGINT or SIGTERM exits at once.
    """
    loop = asyncio.get_running_loop()
    ending: list[asyncio.Task[None]] = []
    reading: set[asyncio.Task[None]] = set()

    async def shut_down(leave: bool) -> None:
        try:
            async with asyncio.timeout(STOP_SECONDS):
                await agent.hand_over_leadership()
                await api.close()  # Close the API first, because its requests still need the agent.
                await agent.stop(leave=leave)
        except TimeoutError:
            log.warning("leaving took too long")
        await agent.stop(leave=False)

    def on_stop_signal(received: signal.Signals, leave: bool) -> None:
        if ending:
            os._exit(128 + received)
        log.info("caught %s: %s", received.name, "leaving" if leave else "stopping")
        ending.append(loop.create_task(shut_down(leave)))

    async def reload_and_log_errors() -> None:
        try:
            await agent.reload_config()
        except RequestFailed as error:
            log.error("%s", error)

    def on_sighup() -> None:
        task = loop.create_task(reload_and_log_errors())
        reading.add(task)
        task.add_done_callback(reading.discard)

    if hasattr(signal, "SIGHUP"):  # the simulator also runs agents on Windows
        loop.add_signal_handler(signal.SIGHUP, on_sighup)
    loop.add_signal_handler(signal.SIGINT, on_stop_signal, signal.SIGINT, agent.config.leave_on_interrupt)
    loop.add_signal_handler(signal.SIGTERM, on_stop_signal, signal.SIGTERM, agent.config.leave_on_terminate)
