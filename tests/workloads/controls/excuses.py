"""The cells in which a broken system rightly passes, or a correct one cannot be judged.

An excuse must say why the outcome misleads no user. Otherwise fix the workload's requirements.
"""

from dataclasses import dataclass

from tests.workloads.controls.defects import DATA_DEFECTS


@dataclass(frozen=True)
class Excuse:
    """The outcome of some cells, and its reason. Names are separated by spaces."""

    rows: str
    columns: str
    outcome: str
    reason: str
    note: str = ""
    """Words that the run must have in its list of what it did not test."""

    def list_cells(self):
        return [(row, column) for row in self.rows.split() for column in self.columns.split()]


_NOT_GIVEN = "The violation is found and reported, the guarantee is not given, and the system serves again."

_EXCUSES = (
    Excuse(
        "queue:at-most-once",
        "f-drop wipe",
        "valid",
        "The promise permits any loss, and the summary counts it.",
    ),
    Excuse(
        "invariant:expect=at-most-once",
        "wipe",
        "valid",
        "The checks permit any loss.",
    ),
    Excuse(
        "invariant:expect=unproven",
        "correct",
        "unknown",
        "Its only check also holds if every job is dropped.",
        note="grows = true",
    ),
    Excuse("stream:at-least-once,consumed", "f-stuck", "valid", "Only n1 is read, and the summary says so."),
    Excuse("register:given=no set:given=no append:given=no", "wipe", "allowed", _NOT_GIVEN),
    Excuse("mutex:given=no", "islands wipe grant-all", "allowed", _NOT_GIVEN),
    Excuse(
        "Plain",
        " ".join(DATA_DEFECTS),
        "valid",
        "Its claim holds. The harness cannot tell its reads from its writes, and says so.",
        note="list_requirements",
    ),
    Excuse(
        "Plain",
        "h-refuse",
        "unknown",
        "Without requirements or a code, a refusal looks like an item that is sold out.",
    ),
    Excuse(
        "watch watch:consistent-prefix revisions revisions:consistent-prefix",
        "one-client",
        "unknown",
        "One client cannot write while it watches.",
    ),
    Excuse("events", "one-client", "unknown", "One client cannot see what reaches the other nodes."),
    Excuse(
        "cross-dc", "low-rate", "unknown", "With this seed, one datacenter gets no write after the last heal."
    ),
    Excuse("kafka", "low-rate", "unknown", "The run ends before a client has an offset to commit."),
    Excuse("permissions", "low-rate", "unknown", "The run ends before an access is granted.", note="--rate"),
)
EXCUSES = {cell: excuse for excuse in _EXCUSES for cell in excuse.list_cells()}
