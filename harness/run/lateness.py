"""Gives a late system more time, and records what may have delayed it.

`harness.reading.judge.doubts` weighs that.

Rules
-----
1. If the processors were saturated during a wait for the system, the wait is repeated. A system that recovers
   only then is in doubt. One that does not has failed, unless they were saturated during the last wait too:
   one large cluster can saturate a small machine by itself. Then `harness.run.starvation` decides.
2. The default of a system file's `recovery` is no promise. A system that misses it gets longer
   (`declared.find_longest_recovery`), and can pass with a note.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import TYPE_CHECKING

from splitbrain.harness.errors import ErrorCode
from splitbrain.harness.history import Op
from splitbrain.harness.reading.judge.doubts import CROWDED, OVERLOADED, UNCLEAR_RESPONSES
from splitbrain.harness.run.aftermath import CLOCK_SET_BACK, ClockSetback
from splitbrain.harness.run.crowding import CpuLoadMonitor
from splitbrain.harness.run.problems import Problems
from splitbrain.harness.systems.declared import describe_bound

if TYPE_CHECKING:
    from splitbrain.harness.test import Test


_STREAK_MIN = 3
_SWITCH_LOAD_MAX = 0.75
"""One connection whose ends take turns with the switch stays below this, even in a busy loop."""


class Overtime:
    """The extra waits that one recovery gets on a saturated machine."""

    def __init__(self, crowding: CpuLoadMonitor | None) -> None:
        self._crowding = crowding
        self._was_granted = False
        if crowding is not None:
            crowding.start_measuring_load()

    def request(self, *, are_nodes_running: bool) -> bool:
        """Return whether to repeat a wait that has timed out. No wait helps a node that has crashed."""
        is_granted = (
            are_nodes_running and self._crowding is not None and self._crowding.should_extend_timeout()
        )
        self._was_granted |= is_granted
        return is_granted

    def excuse(self, problems: Problems, *, has_recovered: bool) -> bool:
        """Add a problem if the machine's load explains why the recovery was late. Return whether it does."""
        is_still_saturated = self._crowding is not None and self._crowding.was_last_wait_saturated
        is_excused = self._was_granted and (has_recovered or is_still_saturated)
        if is_excused:
            problems.add("crowded", CROWDED, code="saturated", status=None if has_recovered else OVERLOADED)
        return is_excused


class UnfamiliarResponses:
    """The operations whose latest responses may have come from a node that serves (`UNCLEAR_RESPONSES`)."""

    def __init__(self) -> None:
        self._streaks: dict[tuple[object, ...], list[Op]] = {}

    def record(self, completion: Op) -> None:
        if completion.code not in UNCLEAR_RESPONSES and not self._streaks:
            return
        subject = (completion.node, completion.f, completion.f == "submit" and completion.key)
        if completion.code in UNCLEAR_RESPONSES:
            self._streaks.setdefault(subject, []).append(completion)
        elif subject in self._streaks and (
            # Some applications reject each login while their database is away.
            completion.type == "ok" or self._streaks[subject][-1].code == ErrorCode.LOGIN_REJECTED
        ):
            del self._streaks[subject]

    def excuse(self, problems: Problems) -> None:
        """Add a problem if such responses may be the reason why a recovery has not succeeded."""
        streak = max(self._streaks.values(), key=len, default=[])
        if len(streak) >= _STREAK_MIN:
            last = streak[-1]
            habit = UNCLEAR_RESPONSES[last.code][0]
            message = f"{last.node} kept {habit}, so it may have been serving: {last.error}"
            problems.add("client", message, code=last.code, node=last.node)


def note_busy_switch(problems: Problems, load: float) -> None:
    """Add a problem if the switch, since the last error responses, has worked for most of the time."""
    if load >= _SWITCH_LOAD_MAX:
        why = f"splitbrain's own switch was busy for {load:.0%} of the time after the error responses"
        problems.add("switch", f"A time bound was missed. This proves nothing, because {why}. Lower the rate")


def note_clock_setback(problems: Problems, setbacks: Sequence[ClockSetback], since_ns: int) -> None:
    """Add a problem if a clock was still behind its earlier readings at `since_ns`, which can stall timers.

    That is the time of the heal. If the recovery failed, it is one bound before its end: a system has no
    excuse if it had that long after the clock caught up.
    """
    setback = max(setbacks, default=None)
    if setback is not None and setback.until_ns > since_ns:
        message = f"A time bound was missed. This proves nothing, because {setback.describe()}"
        problems.add("clock", message, code=CLOCK_SET_BACK, node=setback.node)


def note_missed_default(test: Test, problems: Problems, verb: str, seconds: float) -> None:
    """Add a note on a system that needed more than the default of `recovery` in order to do `verb`."""
    bound = describe_bound(test.system, "recovery", test.system.get_max_recovery_seconds(test.options))
    message = (
        f"{test.system.name} took {seconds:.1f} s to {verb}, which is more than {bound}. "
        "Set `recovery` to hold it to a bound."
    )
    problems.add("untested", message, code=f"slow-to-{verb}")
