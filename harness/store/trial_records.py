"""The statistics that a hunt's record keeps of each run."""

from __future__ import annotations

from typing import Annotated

import msgspec

from splitbrain.harness.log_errors.record import LoggedError
from splitbrain.harness.records.failure_kinds import format_title
from splitbrain.harness.records.run import FailureRecord
from splitbrain.harness.store.impact import Exercise, Impact

AVAILABLE = "[available] without "
"""What makes a key of `TrialRecord.promised_entries` the name of a promise."""


class MeasuredLoad(msgspec.Struct, kw_only=True):
    """What a run's set-up has found out about the load that the system can take."""

    capacity: Annotated[float, msgspec.Meta(gt=0)]
    """Operations per second."""
    operation_timeout: Annotated[float, msgspec.Meta(gt=0)]


class ImageStatistics(msgspec.Struct, kw_only=True):
    """What the checks of a run's crash images have done. It is the details of the verdict `crash-images`."""

    quick: int = 0
    thorough: int = 0
    places: int = 0
    novelty: float = 0.0
    """The part of the places that earlier runs had not checked. Each of the two checks counts half."""
    obstacle: str = ""
    """Why the images have no verdict."""
    symptom: str = ""
    """The failure of the image that has replaced the run, if one has."""
    place: str = ""
    """The `Point.place` of that image."""
    sign: str = ""
    """The logged warning that tells that failure from others with its symptom, if any."""
    reruns: int = 0
    repeats: int = 0
    """How many of that image's `reruns` had the symptom."""
    waited_seconds: float = 0.0
    """By how much a check had outlasted the control when the hunt cut it off."""
    doubt: str = ""
    """Which failed images are unconfirmed, and why."""
    doubted: list[str] = []
    """The keys of their failures."""
    seconds: float = 0.0
    """How long the checks took."""
    checked_places: int = 0
    """At how many places a thorough check has judged the data."""
    risky_checked: list[int] = []
    """The checksums of the risky ones among them. Labels would make a hunt's record many times as large."""
    risky_earlier: list[int] = []
    """The same for the other risky places that earlier runs of the store had checked."""
    risky_untried: list[int] = []
    """The same for the rest of the risky places."""


class TrialRecord(msgspec.Struct, kw_only=True):
    """The statistics of one run of a hunt, which are kept when its history is deleted."""

    symptoms: list[str]
    """The keys of the run's failures (`harness.store.signatures`)."""
    faults: dict[str, int]
    """How many faults took effect, by kind. Each operation is a kind: "maintenance:compaction"."""
    aimed: int
    """How many of them came at their `--moment`."""
    events: list[str]
    """Those of `HuntRecord.events` that a node logged."""
    problems: list[str] = []
    """The codes of the run's problems."""
    reached: list[str] = []
    """The places that the nodes reached, until the hunt has moved them into its table (`store.places`)."""
    hit: list[str] = []
    """Likewise, the places at which a fault took effect."""
    tried: list[tuple[str, str]] = []
    """Likewise, `PlaceNote.tried`."""
    log_findings: list[LoggedError] = []
    """The run's `Results.log_findings`, without their excerpts."""
    findings: list[str] = []
    """The titles of the run's other findings."""
    failures: list[FailureRecord] = []
    """The run's `Results.failures`."""
    has_files: bool | None = None
    """Whether any node wrote to its data directory; None if the run does not show it."""
    idle: list[str] = []
    """The kinds among `faults` that the system never met, such as partitions that dropped no packet."""
    load: MeasuredLoad | None = None
    late_checks: list[str] = []
    """The checks of an application that held only after the default of `within`."""
    was_unserved: bool = False
    """Whether a connected majority served nothing during the faults. If it had to, the run has no verdict."""
    takeover_wait_seconds: float = 0.0
    """If the run saw no takeover: the longest loss of replicas at whose end the rest did not serve."""
    workload_symptoms: list[str] = []
    """Those of `symptoms` that the hunt keeps apart from the same symptom in other workloads."""
    symptom_names: dict[str, list[str]] = {}
    """The English names of each key, which `--json` prints."""
    images: ImageStatistics | None = None
    losses: dict[str, int] = {}
    """The number of lost writes for each of the `symptoms` that has any."""
    exercise: Exercise | None = None
    """None if release 0.5.0 or an earlier one recorded the run."""
    impact: Impact | None = None
    """What the clients saw, if the run belongs to a cell of the checklist."""
    promised_entries: dict[str, bool] = {}
    """For each entry of the user's promise of availability, whether the run has tested it."""

    @property
    def causes(self) -> list[str]:
        """The symptoms that are no consequence of another one."""
        return [one.symptom for one in self.failures if not one.follows] or self.symptoms[:1]

    @property
    def first_symptom(self) -> str:
        """The title of the run's first failure, which is assumed to have caused any others, or ""."""
        return format_title(next(iter(self.symptoms), ""))
