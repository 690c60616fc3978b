"""Invariants of the Paxos instance that decides a datacenter's initial configuration.

Verifies
--------
- Durable Promises: a promise or an acceptance is on disk before it is answered.
- Promises Are Kept: a server neither accepts a ballot below its promise nor forgets a promise or an
  acceptance, even across restarts.
- One Initial Configuration: a proposal has `bootstrap_expect` promises. Once so many servers have accepted
  one, all higher ballots propose the same configuration. Raft starts with no other.
"""

from __future__ import annotations

from collections import defaultdict
from functools import partial

import msgspec

from splitbrain.impl.raft import Configuration
from splitbrain.impl.server.bootstrap import FILE, AcceptedProposal, Ballot, Bootstrapper, PaxosState
from splitbrain.impl.server.driver import Driver
from splitbrain.impl.simulation.shell.hooks import Observation, observe_async, observe_before
from splitbrain.impl.simulation.shell.subject import Subject

_Rank = tuple[int, str]
_LOWEST: _Rank = (0, "")


def _rank(ballot: Ballot) -> _Rank:
    return ballot.round, ballot.server


def _read_saved_state(subject: Subject) -> PaxosState:
    data = subject.saved[FILE]
    return msgspec.msgpack.decode(data, type=PaxosState) if data else PaxosState()


class BootstrapObserver:
    """A record of the promises and acceptances that the servers of one datacenter have answered."""

    def __init__(self) -> None:
        self._promised: dict[str, _Rank] = {}
        self._accepted: dict[str, _Rank] = {}
        self._promisers: defaultdict[_Rank, set[str]] = defaultdict(set)
        self._acceptors: defaultdict[AcceptedProposal, set[str]] = defaultdict(set)
        self._chosen: AcceptedProposal | None = None

    def attach(self, subject: Subject, driver: Driver, bootstrapper: Bootstrapper) -> None:
        subject.track_file(FILE)
        observe_async(bootstrapper, "handle_prepare_request", partial(self._observe_prepare, subject))
        observe_async(bootstrapper, "handle_accept_request", partial(self._observe_accept, subject))
        observe_before(driver, "bootstrap", partial(self._check_initial_configuration, subject))

    def _observe_prepare(self, subject: Subject, ballot: Ballot) -> Observation:
        response = yield
        server, state = subject.agent.config.node_id, response.ledger
        promised = _rank(state.promised)
        if _rank(_read_saved_state(subject).promised) < promised:
            subject.report("Durable Promises", f"promises {state.promised}, which is not on its disk")
        accepted = _LOWEST if state.accepted is None else _rank(state.accepted.ballot)
        # A member's response ends the proposer's attempt, so bit rot in its file does no harm.
        if not response.member and (
            promised < self._promised.get(server, _LOWEST) or accepted < self._accepted.get(server, _LOWEST)
        ):
            subject.report("Promises Are Kept", f"has forgotten an earlier response, and reports {state}")
        self._promised[server] = promised
        self._promisers[promised].add(server)

    def _observe_accept(self, subject: Subject, proposal: AcceptedProposal) -> Observation:
        config, ballot, chosen = subject.agent.config, _rank(proposal.ballot), self._chosen
        if (promises := len(self._promisers[ballot])) < config.bootstrap_expect:
            subject.report("One Initial Configuration", f"is sent a proposal that has {promises} promises")
        if chosen and ballot > _rank(chosen.ballot) and proposal.configuration != chosen.configuration:
            subject.report("One Initial Configuration", f"is sent {proposal}, after {chosen} was chosen")
        if not (yield):
            return
        if _read_saved_state(subject).accepted != proposal:
            subject.report("Durable Promises", f"accepts {proposal.ballot}, which is not on its disk")
        if ballot < self._promised.get(config.node_id, _LOWEST):
            subject.report("Promises Are Kept", f"accepts {proposal.ballot} after promising a higher ballot")
        self._promised[config.node_id] = self._accepted[config.node_id] = ballot
        self._acceptors[proposal].add(config.node_id)
        if self._chosen is None and len(self._acceptors[proposal]) >= config.bootstrap_expect:
            self._chosen = proposal

    def _check_initial_configuration(self, subject: Subject, configuration: Configuration) -> None:
        if self._chosen is None or configuration != self._chosen.configuration:
            voters = ", ".join(configuration.voters)
            subject.report("One Initial Configuration", f"starts Raft with {voters}, which was not chosen")
