"""The checkers that `splitbrain check --model=NAME` knows, apart from the models of linearizability.

A checker's argument follows its name after a colon:

    bank:100                            the total of all accounts
    long-fork:3                         the number of keys in a group
    list-append:snapshot-isolation      the promised consistency models, separated by commas
    delivery:at-least-once,producer     the promised delivery, and the promised order
    kafka:exactly-once                  the delivery that is promised to one consumer group
    unique-ids:increasing               IDs must increase in real time
    locks:fencing, locks:15             locks have fencing tokens, or leases of so many seconds
    sessions:monotonic-reads,causal     the promised session guarantees
    servers:one-sequence                versions number the writes to all keys together
    staleness:0.5                       the bound on staleness in seconds; the same for consistent-prefix
    watch:1,10                          the seconds to wake and to settle; add `,stale` if reads may be stale
    revisions:stale,dense               reads may be stale; revisions have no gaps
    leases:15                           the seconds within which an expired lease's keys must be deleted
    gossip:10,20,30                     the seconds to detect, to converge and (optional) to remember
    rumours:2                           the seconds within which an event reaches every node
    discovery:20                        the seconds without a change after which results must be exact
    indexes:stale                       responses may be stale
    coordinates:0.2,0.5                 the bounds on the median and the 95th percentile of the error
"""

from __future__ import annotations

from typing import Any

from splitbrain.checkers import Checker
from splitbrain.checkers._common.initial_option import LISTS, REGISTERS, validate_initial_option

__all__ = [
    "LISTS",
    "NAMES",
    "REGISTERS",
    "build_checker_by_name",
    "validate_initial_option",
]

NAMES = (
    "list-append",
    "rw-register",
    "bank",
    "long-fork",
    "comments",
    "sequential",
    "set-full",
    "set-final",
    "counter-bounds",
    "counter-final",
    "delivery",
    "kafka",
    "unique-ids",
    "locks",
    "sessions",
    "servers",
    "staleness",
    "consistent-prefix",
    "watch",
    "revisions",
    "leases",
    "permissions",
    "gossip",
    "rumours",
    "discovery",
    "indexes",
    "coordinates",
)


def build_checker_by_name(name: str, elle_command: str | None = None, initial: Any = None) -> Checker | None:
    """Return the checker for a name such as "bank" or "bank:100", or None if there is no such checker.

    `elle_command`, if given, is an external program that replaces the built-in checker of transactions.
    `initial` is the initial value of all keys, a map from keys to initial values, or INFER_INITIAL. Raises
    ValueError if the argument after the colon is invalid.
    """
    kind, _, argument = name.partition(":")
    match kind:
        case "list-append" | "rw-register":
            from splitbrain.checkers.elle import consistency
            from splitbrain.checkers.transactions import Transactions

            models = [
                consistency.canonicalize_model_name(one)
                for one in (argument or "strict-serializable").split(",")
            ]
            return Transactions(kind, models, elle_command, initial=initial)
        case "bank":
            from splitbrain.checkers.bank import Bank

            return Bank(_parse_numbers(argument, "TOTAL")[0] if argument else None)
        case "long-fork":
            from splitbrain.checkers.long_fork import LongFork

            return LongFork(int(_parse_numbers(argument or "0", "KEYS")[0]))
        case "comments":
            from splitbrain.checkers.comments import Comments

            _parse_flag_argument(argument)
            return Comments()
        case "sequential":
            from splitbrain.checkers.sequential import Sequential

            _parse_flag_argument(argument)
            return Sequential()
        case "set-full":
            from splitbrain.checkers.set_full import SetFull

            return SetFull(linearizable=_parse_flag_argument(argument, "linearizable"), initial=initial)
        case "set-final":
            from splitbrain.checkers.set import Set

            _parse_flag_argument(argument)
            return Set(initial)
        case "counter-bounds":
            from splitbrain.checkers.counter import Counter

            _parse_flag_argument(argument)
            return Counter(initial)
        case "counter-final":
            from splitbrain.checkers.counter import FinalCounter

            _parse_flag_argument(argument)
            return FinalCounter(initial)
        case "delivery":
            from splitbrain.checkers.delivery import build_delivery_checker

            return build_delivery_checker(argument)
        case "kafka":
            from splitbrain.checkers.kafka import KafkaChecker

            return KafkaChecker(argument)
        case "unique-ids":
            from splitbrain.checkers.unique_ids import UniqueIds

            return UniqueIds(increasing=_parse_flag_argument(argument, "increasing"))
        case "locks":
            from splitbrain.checkers.locks import Locks

            if argument in ("", "fencing"):
                return Locks(fencing=argument == "fencing")
            return Locks(lease_seconds=_parse_numbers(argument, "LEASE")[0])
        case "sessions":
            from splitbrain.checkers.versions.sessions import SINGLE, Sessions

            return Sessions(argument.split(",") if argument else SINGLE, initial=initial)
        case "servers":
            from splitbrain.checkers.versions.servers import ServerLocalReads

            return ServerLocalReads(
                one_sequence=_parse_flag_argument(argument, "one-sequence"), initial=initial
            )
        case "staleness":
            from splitbrain.checkers.versions.staleness import Staleness

            return Staleness(_parse_numbers(argument, "SECONDS")[0] if argument else None, initial=initial)
        case "consistent-prefix":
            from splitbrain.checkers.versions.stale_reads import StaleReads

            return StaleReads(_parse_numbers(argument, "SECONDS")[0] if argument else None, initial=initial)
        case "watch":
            from splitbrain.checkers.versions.watch import Watch

            bounds = "" if argument == "stale" else argument.removesuffix(",stale")
            wake, settle = _parse_numbers(bounds or "1,10", "WAKE,SETTLE")
            return Watch(wake, settle, fresh=not argument.endswith("stale"))
        case "revisions":
            from splitbrain.checkers.versions.revisions import Revisions

            words = argument.split(",")
            if not set(words) <= {"", "stale", "dense"}:
                raise ValueError(f"what follows the colon may only be 'stale' and 'dense', not {argument!r}")
            return Revisions(fresh="stale" not in words, dense="dense" in words)
        case "leases":
            from splitbrain.checkers.leases import Leases

            return Leases(_parse_numbers(argument, "SECONDS")[0] if argument else None)
        case "permissions":
            from splitbrain.checkers.permissions import Permissions

            _parse_flag_argument(argument)
            return Permissions()
        case "gossip":
            from splitbrain.checkers.membership.gossip import Gossip

            detect, converge, *remember = _parse_numbers(argument, "DETECT,CONVERGE[,REMEMBER]")
            return Gossip(detect, converge, remember=remember[0] if remember else 0.0)
        case "rumours":
            from splitbrain.checkers.membership.rumours import UserEvents

            (spread,) = _parse_numbers(argument, "SPREAD")
            return UserEvents(spread)
        case "discovery":
            from splitbrain.checkers.membership.discovery import Discovery

            return Discovery(_parse_numbers(argument, "SECONDS")[0])
        case "indexes":
            from splitbrain.checkers.membership.indexes import LookupIndexes

            return LookupIndexes(fresh=not _parse_flag_argument(argument, "stale"))
        case "coordinates":
            from splitbrain.checkers.membership.coordinates import Coordinates

            median, p95 = _parse_numbers(argument, "MEDIAN,P95")
            return Coordinates(median, p95)
        case _:
            return None


def _parse_flag_argument(argument: str, word: str = "") -> bool:
    """Parse the text after the colon in a checker's name as a flag, and return whether the flag is set.

    The flag is set if `argument` equals `word`, and unset if `argument` is empty. Raises ValueError
    otherwise.
    """
    if argument not in ("", word):
        known = f"may only be {word!r}" if word else "must be nothing"
        raise ValueError(f"what follows the colon {known}, not {argument!r}")
    return argument != ""


def _parse_numbers(argument: str, names: str) -> list[float]:
    """Parse comma-separated numbers, such as "1,10". Raises ValueError if they do not match `names`.

    `names` is a usage text. For example, "DETECT,CONVERGE[,REMEMBER]" accepts two or three numbers.
    """
    try:
        numbers = [float(number) for number in argument.split(",")]
    except ValueError:
        numbers = []
    least = names.partition("[")[0].count(",") + 1
    if not least <= len(numbers) <= names.count(",") + 1:
        raise ValueError(f"what follows the colon must be {names}, not {argument!r}")
    return numbers
