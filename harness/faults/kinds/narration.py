"""`Narration`, and the phrases from which each kind of fault builds its sentence.

A sentence is for an author of the tested program, who must be able to repeat the fault by hand. It is a
clause in the past tense, without a start time or a full stop. It claims only what the history has.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass, field

from splitbrain.harness.faults.shape import CLIENT_END
from splitbrain.harness.faults.wording import format_duration

_NAMED_MAX = 9
_CLAUSES_MAX = 5
_QUOTED_MAX = 200


@dataclass(frozen=True, slots=True)
class Narration:
    """What the history says about a fault, besides the fault's own record."""

    nodes: Sequence[str] = ()
    """All nodes of the cluster."""
    leader: str | None = None
    """The leader when the fault hit, if it is known."""
    seconds: float | None = None
    """The time from the start to the stop, or None if there was no stop."""
    revived: Collection[str] = ()
    """The nodes that the stop restarted or resumed."""
    failed_nodes: Collection[str] = ()
    """The nodes on which the run's failure showed. What happened to them is told first."""
    datacenters: Mapping[str, Sequence[str]] = field(default_factory=dict, hash=False)
    """The nodes of each datacenter, if there are several."""
    killed: Mapping[str, float] = field(default_factory=dict, hash=False)
    """For a pause, the seconds after which another fault killed a node."""

    @property
    def period(self) -> str:
        """A phrase such as "for 2.00 s"."""
        return "until the end of the test" if self.seconds is None else f"for {format_duration(self.seconds)}"

    @property
    def _leader_title(self) -> str:
        homes = [name for name, members in self.datacenters.items() if self.leader in members]
        return f"the leader of {homes[0]}" if homes else "the leader"

    def name(self, nodes: Collection[str]) -> str:
        """Return a phrase such as "n1 and n2 (the leader)", or "all nodes of dc2"."""
        whole = {
            name: members
            for name, members in self.datacenters.items()
            if len(members) > 1 and {*members} <= {*nodes}
        }
        rest = [node for node in nodes if not any(node in members for members in whole.values())]
        names = [f"{node} ({self._leader_title})" if node == self.leader else node for node in rest]
        if whole:
            names.append(f"all nodes of {join_words([*whole])}")
        return join_words(names[:_NAMED_MAX], len(names), "node") or "no node"

    def name_subject(self, nodes: Collection[str]) -> str:
        """Return the nodes as the subject of a clause, such as "n2, the leader,"."""
        if len(nodes) > 2 and {*nodes} == {*self.nodes}:
            return f"all {len(nodes)} nodes"
        return f"{self.leader}, {self._leader_title}," if [*nodes] == [self.leader] else self.name(nodes)

    def name_passive(self, nodes: Collection[str]) -> str:
        """Return a phrase such as "n1 and n2 were"."""
        return f"{self.name_subject(nodes)} {'were' if len(nodes) > 1 else 'was'}"

    def name_links(self, links: Collection[tuple[str, str]]) -> str:
        """Return a phrase for directed links, such as "between n1 and n2" or "from n1 to n2 and n3"."""
        left, count = {*links}, len({*self.nodes}.union(*links))
        if len(self.nodes) > 2 and len(left) == count * (count - 1):
            return "between all nodes"
        peers: defaultdict[str, list[str]] = defaultdict(list)
        for sender, receiver in sorted(left):
            peers[sender].append(receiver)
        if all((receiver, sender) in left for sender, receiver in left):
            phrases, done = [], set[str]()
            for node in sorted(peers, key=lambda one: (one != CLIENT_END, -len(peers[one]))):
                if others := [one for one in peers[node] if one not in done]:
                    each = "each of " * (len(others) > 1)
                    phrases.append(f"between {self.name([node])} and {each}{self.name(others)}")
                done.add(node)
        else:
            groups = group_nodes((sender, self.name(others)) for sender, others in peers.items())
            phrases = [f"from {self.name(senders)} to {others}" for others, senders in groups.items()]
        if len(phrases) > _NAMED_MAX:
            return f"on {len(left)} of the {count * (count - 1)} one-way links between the nodes"
        return ", and ".join(phrases)

    def describe_restart(self, nodes: Collection[str]) -> str:
        """Return how the fault ended for nodes that it took down, such as "restarted 1.90 s later"."""
        if self.seconds is None:
            return f"stayed down {self.period}"
        down, duration = [node for node in nodes if node not in self.revived], format_duration(self.seconds)
        if len(down) == len(nodes):
            return f"stayed down for at least {duration}"
        return f"restarted {duration} later" + f" ({join_words(down)} stayed down longer)" * bool(down)

    def describe_exits(self) -> str:
        """Return a further clause for the nodes that were found dead at the stop, or ""."""
        return f"; {join_words([*self.revived])} had to be restarted afterwards" if self.revived else ""


def group_nodes(texts: Iterable[tuple[str, str]]) -> dict[str, list[str]]:
    """Given (node, text) pairs, map each text to its nodes."""
    groups: dict[str, list[str]] = {}
    for node, text in texts:
        groups.setdefault(text, []).append(node)
    return groups


def join_words(words: Sequence[str], total: int = 0, noun: str = "") -> str:
    """Return "a, b and c". If `words` are only the first of `total`, end as in "and 2 more files"."""
    if (rest := total - len(words)) > 0:
        words = [*words, f"{rest} more {noun}{'s' * (rest > 1)}"]
    return " and ".join(filter(None, (", ".join(words[:-1]), *words[-1:])))


def join_clauses(clauses: Sequence[str]) -> str:
    """Join the clauses about different nodes, and abbreviate a long list."""
    return "; ".join(clauses[:_CLAUSES_MAX]) + "; and so on for the others" * (len(clauses) > _CLAUSES_MAX)


def quote(value: object) -> str:
    """Put a path, a call or a user's text in backticks, as one short line that cannot end them."""
    text = "".join(one if one.isprintable() else " " for one in str(value)).replace("`", "'")
    return f"`{text[:_QUOTED_MAX] or ' '}{'…' * (len(text) > _QUOTED_MAX)}`"


def quote_path(path: object) -> str:
    """Quote a path that is relative to a node's data directory."""
    return "the data directory" if path == "." else quote(path)
