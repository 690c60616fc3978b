"""Derives the counts, times and leaders of a report again from the run's files, and compares the page.

It imports nothing of splitbrain, so that it shares no mistake with the report. Times are in nanoseconds.
"""

import json
import math
import re
from collections import Counter
from html import unescape
from itertools import groupby
from typing import NamedTuple

DURATION = r"[\d.]+ [mµn]?s\b"
_UNITS = {"s": 1e9, "ms": 1e6, "µs": 1e3, "ns": 1}
_DECLINES = ("mismatch", "conflict")


class Request(NamedTuple):
    node: str
    sent: int
    ended: float = math.inf
    outcome: str = "info"
    code: str = ""
    f: str = ""

    def is_answered_by(self, time):
        return self.ended <= time and (self.outcome == "ok" or self.code in _DECLINES)


class Fault(NamedTuple):
    kind: str
    begin: int
    end: int
    value: dict
    requested: int
    completed: int
    """When its start completed. A node that was asked to stop may run until then."""
    replaced: int = 0
    """For a partition, when the next one had taken its place."""

    @property
    def killed(self):
        return self.value["nodes"] if self.kind in ("kill", "terminate") else []


def read_lines(path):
    return [json.loads(line) for line in path.read_text().splitlines()]


def list_requests(events):
    requests, waiting = [], {}
    for event in (one for one in events if one["process"] != "nemesis"):
        if event["type"] == "invoke":
            waiting[event["process"]] = Request(event["node"], event["time"], f=event["f"])
        else:
            ending = {"ended": event["time"], "outcome": event["type"], "code": event.get("code", "")}
            requests.append(waiting.pop(event["process"])._replace(**ending))
    return [*requests, *waiting.values()]


def list_faults(events):
    """A fault lasts from the completion of its start to the next start or stop with its name."""
    faults, requested, active, replacing = [], {}, {}, {}
    for event in (one for one in events if one["process"] == "nemesis"):
        verb, _, kind = event["f"].partition("-")
        name, time = event.get("fault_id"), event["time"]
        if verb not in ("start", "stop"):
            continue
        if (event["f"], name) not in requested:
            requested[event["f"], name] = time
            ended = [key for key in active if key[0] == kind and name in (None, key[1])]
            if event["f"] == "start-partition" and ended:
                replacing[name] = len(faults)
            faults += [active.pop(key)._replace(end=time) for key in ended]
            continue
        since = requested.pop((event["f"], name))
        if verb == "start":
            waited = event["value"].get("waited")  # a graceful stop takes effect with its signal
            begin = time if waited is None else since + round(waited * 1e9)
            if kind == "partition" and (place := replacing.pop(name, None)) is not None:
                faults[place] = faults[place]._replace(replaced=begin)
            active[kind, name] = Fault(kind, begin, events[-1]["time"], event["value"], since, time)
    return sorted([*faults, *active.values()], key=lambda fault: (fault.begin, fault.requested))


def list_polls(events):
    values = (one.get("value") for one in events if one["f"].startswith("stop-"))
    polls = (poll for value in values if isinstance(value, dict) for poll in value.get("leaders", ()))
    return sorted(((round(at * 1e9), node) for at, node in polls), key=lambda poll: poll[0])


class Election(NamedTuple):
    at: int
    until: float
    """When the node itself gave up the lead."""
    node: str
    term: int


def list_elections(trace):
    elections, leading = [], {}
    for step in trace:
        at, node, is_leader = round(step["at"] * 1e9), step["node"], step.get("role") == "leader"
        if node in leading and (step.get("role") or step.get("ended")):
            if is_leader and elections[leading[node]].term == step["term"]:
                continue
            place = leading.pop(node)
            elections[place] = elections[place]._replace(until=at)
        if is_leader:
            leading[node] = len(elections)
            elections.append(Election(at, math.inf, node, step["term"]))
    return elections


def list_logged_terms(directory):
    """Return each node and term for which the node has logged that it leads."""
    return {
        (log.parent.name, int(term))
        for log in directory.glob("nodes/*/log")
        for term in re.findall(r"entering leader state: term (\d+)", log.read_text())
    }


def is_shown_as(text, nanoseconds):
    """Return whether a time, such as "1.30 s", is right in all its digits. Some are rounded to 1 ms first."""
    number, unit = text.split()
    precision = _UNITS[unit] / 10 ** len(number.partition(".")[2]) / 2
    return abs(float(number) * _UNITS[unit] - nanoseconds) <= precision + 500_001


def to_text(html):
    return " ".join(unescape(re.sub(r"(?s)<(script|style).*?</\1>|<[^>]*>", " ", html)).split())


def read_table(page):
    """Return the texts of the cells in each fault's rows."""
    tables = "".join(re.findall(r'(?s)<table class="faults.*?</table>', page))
    return [
        [to_text(cell) for cell in re.findall(r"(?s)<t[dh]\b[^>]*>(.*?)</t[dh]>", body)]
        for body in re.findall(r"(?s)<tbody.*?</tbody>", tables)
    ]


def to_numbers(found):
    return [int(one.replace(",", "")) for one in found]


class Recount:
    """One run's report beside its history. `checked` counts the statements that were compared."""

    def __init__(self, directory):
        events = read_lines(directory / "history.jsonl")
        self.requests, self.faults, self.polls = (
            list_requests(events),
            list_faults(events),
            list_polls(events),
        )
        self.nodes = sorted({one.node for one in self.requests})
        trace = directory / "protocol.jsonl"
        self.elections = list_elections(read_lines(trace)) if trace.exists() else None
        self.has_logs = any(directory.glob("nodes/*/log"))
        self.logged_terms = list_logged_terms(directory)
        self.problems = json.loads((directory / "verdicts.json").read_text()).get("problems", [])
        self.page = (directory / "report.html").read_text()
        self.checked = Counter()

    def compare(self):
        rows, text = read_table(self.page), to_text(self.page)
        assert len(rows) == len(self.faults) > 0
        for fault, cells in zip(self.faults, rows, strict=True):
            self._expect("time", is_shown_as(cells[1], fault.begin), cells)
            for length in re.findall(rf"({DURATION}) later|(?:for|at least) ({DURATION})", cells[2])[:1]:
                self._expect("time", is_shown_as("".join(length), fault.end - fault.begin), cells)
            if "(no effect)" not in cells[2]:
                self._compare_sides(fault, cells)
                self._compare_returns(fault, cells[3:])
            self._compare_leaders(fault, cells[2], cells[3])
        self._compare_totals(text)
        self._compare_outage(text)
        self._compare_two_leaders(text)
        self._compare_crashes(text)
        self._compare_failover(text)
        return self.checked

    def _expect(self, kind, holds, statement):
        assert holds, f"the history contradicts a {kind} in {statement}"
        self.checked[kind] += 1

    def _select(self, fault, nodes):
        return [one for one in self.requests if fault.begin <= one.sent < fault.end and one.node in nodes]

    def _list_successes(self, fault, nodes):
        return [
            one.ended for one in self._select(fault, nodes) if one.outcome == "ok" and one.ended <= fault.end
        ]

    def _name_nodes(self, text):
        return self.nodes if text.startswith("all nodes") else re.findall(r"\bn\d+", text)

    def _compare_sides(self, fault, cells):
        covered = []
        for place, cell in enumerate(cells):
            if not (counts := re.fullmatch(r"([\d,]+) of ([\d,]+)(?: in the first .*)?|none sent", cell)):
                continue
            name, _, note = cells[place - 1].partition(": ")
            covered += (nodes := self._name_nodes(name.partition(" with ")[0]))
            successes = self._list_successes(fault, nodes)
            expected = [len(successes), len(self._select(fault, nodes))]
            self._expect("count", to_numbers(counts.groups("0")) == expected, cells)
            first = cells[place + 1].removeprefix("after ")
            self._expect(
                "time", is_shown_as(first, min(successes) - fault.begin) if successes else not first, cells
            )
            if note:
                served = {one.node for one in self._select(fault, nodes) if one.is_answered_by(fault.end)}
                yes, no = (set(self._name_nodes(part)) for part in note.split(", but "))
                self._expect("server", yes == served and no and not no & served, cells)
        assert sorted(covered) == self.nodes, cells

    def _compare_returns(self, fault, cells):
        text, told = " | ".join(cells), set()
        returns = {
            node: min(
                (
                    one.ended
                    for one in self.requests
                    if (one.node, one.outcome) == (node, "ok") and one.ended >= fault.end
                ),
                default=None,
            )
            for node in self.nodes
        }
        pattern = (
            rf"([^|;]*) served again (?:at|between ({DURATION}) and) ({DURATION}) \((?:up to )?({DURATION})"
        )
        for names, first, last, delay in re.findall(pattern, text):
            told.update(nodes := self._name_nodes(names))
            times = [returns[node] for node in nodes]
            since = fault.replaced if 0 < fault.replaced < max(times) else fault.end
            shown = {(first or last): min(times), last: max(times), delay: max(times) - since}
            self._expect("recovery", all(is_shown_as(*pair) for pair in shown.items()), cells)
        for names in re.findall(r"([^|;]*) not seen to serve again", text):
            told.update(nodes := self._name_nodes(names))
            self._expect("recovery", all(returns[node] is None for node in nodes), cells)
        late = (one for one in self._select(fault, self.nodes) if 2 * one.ended > fault.begin + fault.end)
        serving = {one.node for one in late if one.is_answered_by(fault.end)}
        assert not told & serving, f"they had not stopped: {cells}"
        assert told >= set(fault.killed) - serving, cells  # a node may serve while it shuts down

    def _is_dead(self, node, time):
        return any(node in fault.killed and fault.completed < time < fault.end for fault in self.faults)

    def _may_be_dead(self, node, time):
        return any(node in fault.killed and fault.begin < time < fault.end for fault in self.faults)

    def _compare_leaders(self, fault, sentence, clauses):
        named = re.findall(r"(n\d+)(?:, | \()the leader", sentence)
        before = re.findall(r"(n\d+) (?:was|stayed) leader", clauses)
        later = re.findall(
            rf"(n\d+) (?:became a second|became|was named) leader (?:again )?after ({DURATION})", clauses
        )
        for node in {*named, *before}:
            self._expect(
                "leader", [node] == before and not self._is_dead(node, fault.begin), (sentence, clauses)
            )
        if self.elections is not None:
            earlier = [one for one in self.elections if one.at <= fault.begin]
            if "led too" in clauses or "Two leaders" in self.page:
                leading = {one.node for one in earlier if one.until >= fault.begin}
                told = {*before, *re.findall(r"(n\d+) led too", clauses)}
                self._expect("leader", told <= leading, clauses)
            else:
                expected = [one.node for one in earlier[-1:] if one.until >= fault.begin]
                self._expect("leader", before == expected, clauses)
            changes = [(one.at, one.node) for one in self.elections if fault.begin < one.at < fault.end][:3]
            assert len(later) == len(changes), clauses
        elif self.has_logs:  # the history has only polls, which follow an election
            for node, delay in later:
                assert not self._is_dead(
                    node, fault.begin + float(delay.split()[0]) * _UNITS[delay.split()[1]] + 1e7
                )
            return
        else:
            changes = self._compare_polls(fault, before, later, clauses)
        for (node, delay), (at, expected) in zip(later, changes, strict=True):
            self._expect("leader", node == expected and is_shown_as(delay, at - fault.begin), clauses)

    def _compare_polls(self, fault, before, later, clauses):
        """Compare the leader at the fault's start, and return the polls that show a change during it."""
        aimed = [
            (one.begin, victim)
            for one in self.faults
            if one.value.get("target") in ("leader", "next-leader", "succession", "successor")
            if "note" not in one.value and (victim := _find_victim(one))
        ]
        sightings = sorted([*aimed, *self.polls], key=lambda one: one[0])
        earlier = [node for at, node in sightings if at <= fault.begin][-1:]
        prompt = [node for at, node in sightings if fault.begin <= at <= fault.begin + 1e8][:1]
        self._expect("leader", set(before) <= {*earlier, *prompt}, clauses)
        alive = [
            (at, node)
            for at, node in sightings
            if fault.begin < at < fault.end and node and not self._may_be_dead(node, at)
        ]
        distinct = [
            next(same) for _, same in groupby([*((0, one) for one in before), *alive], lambda one: one[1])
        ]
        changes = distinct[len(before) :][:3]
        assert len(later) == len(changes), clauses
        return changes

    def _compare_totals(self, text):
        outcomes = Counter(one.outcome for one in self.requests)
        expected = [len(self.requests), *(outcomes[one] for one in ("ok", "fail", "info"))]
        facts = re.search(r"Operations ([\d,]+) ([\d,]+) succeeded ([\d,]+) rejected ([\d,]+) with", text)
        self._expect("count", to_numbers(facts.groups()) == expected, facts[0])
        if 'id="explanation"' in self.page:  # a failure's story replaces the overview
            return
        total, rest = re.search(r"([\d,]+) operations in [\d.]+ s: (.*?)\.", text).groups()
        expected = [*filter(None, expected)]
        self._expect("count", to_numbers([total, *re.findall(r"\d[\d,]*", rest)]) == expected, rest)
        for count in re.findall(r"(\d+) faults? in all", text):
            self._expect("count", int(count) == len(self.faults), "the number of faults")
        for count in re.findall(r"During (\d+) faults?, the unharmed nodes served", text):
            self._expect("count", int(count) <= len(self.faults), "the faults with service")

    def _compare_two_leaders(self, text):
        terms = self.logged_terms | {(one.node, one.term) for one in self.elections or ()}
        shared = [term for term, count in Counter(term for _, term in terms).items() if count > 1]
        if told := re.search(r"Two leaders: From .*?, (n\d+) and (n\d+) both led term (\d+)", text):
            self._expect("rivalry", {(told[1], int(told[3])), (told[2], int(told[3]))} <= terms, told[0])
        elif told := re.search(
            r"Two leaders: From .*?, (n\d+) led term (\d+) while (n\d+) led term (\d+)", text
        ):
            self._expect("rivalry", {(told[1], int(told[2])), (told[3], int(told[4]))} <= terms, told[0])
        if told:
            drawn = set(re.findall(r'title="(n\d+) (?:was the leader|led too)"', self.page))
            assert drawn >= set(re.findall(r"n\d+", told[0]))
        for term in shared if self.elections else ():
            first, second, *_ = (one for one in self.elections if one.term == term)
            assert told or first.until <= second.at, f"the page hides the two leaders of term {term}"

    def _compare_crashes(self, text):
        crashed = {one["node"] for one in self.problems if one["kind"] == "crash"}
        for names in re.findall(r"((?:n\d+(?:, | and )?)+) (?:had )?crashed(?:, first at|\.)", text):
            self._expect("crash", set(self._name_nodes(names)) <= crashed, names)
        if crashed:
            assert not re.search(r"raise --rate|Once the system had recovered", text)

    def _compare_failover(self, text):
        if "No failover was seen during" in text:
            for fault in (one for one in self.faults if one.value.get("target") == "leader"):
                others = set(self.nodes) - {_find_victim(fault)}
                writes = [one for one in self._select(fault, others) if one.f in ("write", "add")]
                is_served = any(one.outcome == "ok" and one.ended <= fault.end for one in writes)
                self._expect("failover", not is_served, "the note on the failover")

    def _is_slow(self, request):
        if request.ended - request.sent <= 1e9:
            return False
        healthy = (one for one in self.requests if one.is_answered_by(self.faults[0].requested))
        slowest = max((one.ended - one.sent for one in healthy if one.f == request.f), default=0)
        return request.ended - request.sent > 3 * slowest

    def _compare_outage(self, text):
        pattern = (
            rf"at ([\d.]+ s),[^.]* no request(?: via ([^.]*?))? (succeeded|was served) for ({DURATION})\. "
            r"(?:During the whole|In the first [^,]* of the) fault, ([\d,]+) of ([\d,]+)"
        )
        for at, via, verb, length, *counts in re.findall(pattern, text):
            nodes, fits = self._name_nodes(via or "all nodes"), False
            for fault in (one for one in self.faults if is_shown_as(at, one.begin)):
                requests, successes = self._select(fault, nodes), self._list_successes(fault, nodes)
                answers = [*(one.ended for one in requests if one.is_answered_by(fault.end)), fault.end]
                unanswered = [
                    one.sent for one in requests if not one.is_answered_by(fault.end) or self._is_slow(one)
                ]
                gaps = [min(end for end in answers if end >= sent) - sent for sent in unanswered]
                outage = (
                    min(successes, default=0) - fault.begin if verb == "succeeded" else max(gaps, default=0)
                )
                fits |= to_numbers(counts) == [len(successes), len(requests)] and is_shown_as(length, outage)
            self._expect("outage", fits, (at, via, length, counts))


def _find_victim(fault):
    links = fault.value.get("cut") or []
    nodes = fault.value.get("nodes") or set(links[0] if links else ()).intersection(*links)
    return next(iter(nodes)) if len(nodes) == 1 else None
