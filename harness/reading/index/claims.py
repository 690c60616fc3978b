"""The claims of proconsul's architecture, each with the run that tests it and a bug that breaks it.

The built-in night begins with these runs, and its page with their results. After a change, run
`python -m tests.docs.generate_claims` for docs/proconsul/claims.md.
"""

from __future__ import annotations

from dataclasses import dataclass

from splitbrain.harness.store.night import EntryRecord

SYSTEM = "proconsul"


@dataclass(frozen=True, slots=True)
class ClaimTest:
    """The options of a run that tests one or more claims, in any world."""

    workload: str
    nemesis: str
    options: tuple[str, ...]
    """They are spelled as in `EntryRecord.options`. With `--nodes`, a simulated night draws no cluster."""
    description: str

    @property
    def arguments(self) -> list[str]:
        return [f"--workload={self.workload}", f"--nemesis={self.nemesis}", *self.options]

    def is_run_by(self, entry: EntryRecord) -> bool:
        """Return whether an entry has these options, and no other read mode, which would promise less."""
        return (
            (entry.system, entry.workload, entry.nemesis) == (SYSTEM, self.workload, self.nemesis)
            and set(self.options) <= set(entry.options)
            and {"--reads=default", "--reads=stale"}.isdisjoint(entry.options)
        )


@dataclass(frozen=True, slots=True)
class Claim:
    """One statement about the architecture."""

    sentence: str
    test: ClaimTest
    bug: str
    failure_key: str
    """The failure that the test has with `bug`, in the simulator with seed 1."""


_FAULTS = "partition,kill:leader"
_MIXED = ("--nodes=5", "--servers=3")
_TWO_MIXED = ("--datacenters=2", "--nodes=4", "--servers=3")
_TWO = ("--datacenters=2", "--nodes=3")
_IN_MIXED = "3 servers, 2 clients; partitions, leader kills"
_IN_TWO = "2 datacenters; partitions, leader kills"

_REGISTER = ClaimTest("register", _FAULTS, _MIXED, _IN_MIXED)
_APPEND = ClaimTest("append", _FAULTS, _MIXED, _IN_MIXED)
_GOSSIP = ClaimTest("gossip", _FAULTS, _MIXED, _IN_MIXED)
_SERVICES = ClaimTest(
    "services",
    "partition:n5[start=15 duration=35 times=1]",
    _MIXED,
    "3 servers, 2 clients; one client is cut off",
)
"""The agent is cut off once it has services, and until they stop changing. Random faults may miss that."""
_SET = ClaimTest(
    "set", "partition,kill:minority", ("--nodes=6", "--servers=5"), "5 servers, 1 client; partitions, kills"
)
_REJOIN = ClaimTest(
    "gossip", "kill:all", (*_MIXED, "--setting=join=once"), "3 servers, 2 clients; all are killed"
)
_WAN_GOSSIP = ClaimTest("gossip", _FAULTS, _TWO_MIXED, _IN_TWO)
_CROSS_DC = ClaimTest(
    "cross-dc", "partition,kill:datacenter", _TWO_MIXED, "2 datacenters; partitions, one is killed"
)
_FAILOVER = ClaimTest(
    "failover",
    "kill:leader[start=3 duration=3 times=1]",
    (*_TWO_MIXED, "--time-limit=60"),
    "2 datacenters; a lost service, a leader kill",
)
"""Answers are judged only long after the last fault, so there is a single early one."""
_COORDINATES = ClaimTest("coordinates", _FAULTS, (*_TWO, "--wan-latency=40"), _IN_TWO)

CLAIMS = (
    Claim(
        "The servers elect one leader with Raft, and replace it when it is lost.",
        _REGISTER,
        "LeadsWithoutMajority",
        "broken-invariant:Election Safety",
    ),
    Claim(
        "The leader handles all reads and writes, which are linearizable.",
        _REGISTER,
        "ReadsWithoutQuorum",
        "stale-read",
    ),
    Claim(
        "The other servers forward requests to the leader.",
        _APPEND,
        "ServesStaleReadOnlyTransactions",
        "transactions:g-single-item-realtime",
    ),
    Claim(
        "Each transaction is replicated and applied as a whole.",
        _APPEND,
        "AppliesTransactionsInPart",
        "broken-invariant:Failed Operations Have No Effect",
    ),
    Claim(
        "Three or five servers keep each acknowledged write if a minority fails.",
        _SET,
        "AcknowledgesBeforeReplication",
        "broken-invariant:Leader Completeness",
    ),
    Claim(
        "Client agents report their services to their datacenter's servers.",
        _SERVICES,
        "NeverRetriesCatalogSync",
        "discovery:stale",
    ),
    Claim(
        "Agents find each other by gossip after one join, and again after a restart.",
        _REJOIN,
        "ForgetsMembers",
        "gossip:accuracy",
    ),
    Claim(
        "The agents detect failures together, and their views converge.",
        _GOSSIP,
        "NeverRefutes",
        "gossip:accuracy",
    ),
    Claim(
        "A failed agent counts as a failed node, whose services are not offered.",
        _SERVICES,
        "ListsFailedNodesAsHealthy",
        "discovery:dead",
    ),
    Claim(
        "Datacenters track each other in a WAN gossip pool of servers only.",
        _WAN_GOSSIP,
        "NeverProbesWanPool",
        "gossip:wan-completeness",
    ),
    Claim(
        "A request for another datacenter is forwarded to it.",
        _CROSS_DC,
        "AnswersForUnreachableDatacenter",
        "stale-read",
    ),
    Claim(
        "A lost service fails over to another datacenter.",
        _FAILOVER,
        "FailsOverToSameDatacenter",
        "failover:missing",
    ),
    Claim(
        "Servers know the distances by which the nearest datacenter is chosen.",
        _COORDINATES,
        "OvercorrectsNetworkCoordinate",
        "coordinates:coordinates",
    ),
)

TESTS = tuple(dict.fromkeys(claim.test for claim in CLAIMS))

READDRESS = ClaimTest("cross-dc", "readdress:datacenter", _TWO, "2 datacenters; one gets new addresses")
"""The simulator lacks this fault, so every night has it on real processes, with the claims' runs."""

LONG_ABSENCE = ClaimTest(
    "leases",
    "partition[name=away between=n1+n2/n3+n4 start=5 duration=150],kill:all[during=away start=15 duration=1]",
    ("--nodes=4", "--servers=3", "--rate=3"),
    "3 servers, 1 client; all restart while two are cut off",
)
"""The leader waits two minutes for a node that it does not know, so only the simulated order has this run."""

SCALE_CLAIM = "Gossip scales from 100 to 10,000 agents, without heartbeats to the servers."
"""The one claim that is too large for a run. `SCALE_COMMAND` measures it."""
SCALE_COMMAND = "python benchmarks/gossip_scale.py --agents=100,1000,10000 --output=gossip-scale.svg"


def is_claim_test(entry: EntryRecord) -> bool:
    """Return whether an entry of a night tests one of the claims, or is `READDRESS`."""
    return any(test.is_run_by(entry) for test in (*TESTS, READDRESS))
