"""The part of a system file's adapter that declares its promises."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import replace

from splitbrain.harness.systems import AvailabilityPromise, Exemption, Options, Promise
from splitbrain.harness.systems.declared import describe_origin
from splitbrain.harness.systems.described.base import DescribedPart
from splitbrain.harness.systems.described.guarantees import BOUNDS

_SLOW_START_SECONDS = 5.0


class WithGuarantees(DescribedPart):
    _startup_seconds = 0

    def promises(self, options: Options) -> Mapping[str, Promise]:
        if not self.description.unless_by_service:
            return self.description.promises
        return {
            workload: replace(promise, unless=tuple(self._list_exemptions(options, promise)))
            for workload, promise in self.description.promises.items()
        }

    def _list_exemptions(self, options: Options, promise: Promise) -> Iterator[Exemption]:
        """Yield the services' own exemptions, and the promise's for the other nodes."""
        others = tuple(options.nodes)
        for name, exemptions in self.description.unless_by_service.items():
            replicas = tuple(node for node in others if node in options.list_replicas(name))
            others = tuple(node for node in others if node not in replicas)
            if replicas:
                yield from (replace(exemption, nodes=replicas) for exemption in exemptions)
        if others:
            yield from (replace(exemption, nodes=others) for exemption in promise.unless)

    @property
    def bound_origins(self) -> Mapping[str, str]:
        defaults = self.description.default_bounds
        origins = {key: describe_origin(key, is_given=key not in defaults) for key in BOUNDS}
        if self._startup_seconds:
            origins["recovery"] += f" plus the {self._startup_seconds} s that the system took to start"
        return origins

    @property
    def recovery_limit_seconds(self) -> float | None:
        return self.description.recovery_limit_seconds

    def allow_for_startup(self, seconds: float) -> None:
        """Add a slow start to the default of `recovery`, because a killed node may need that long again."""
        is_default = "recovery" in self.description.default_bounds
        self._startup_seconds = int(seconds) if is_default and seconds >= _SLOW_START_SECONDS else 0

    def list_survived_faults(self, options: Options, node: str) -> Sequence[str] | None:
        by_service = self.description.survives_by_service
        own = (kinds for name, kinds in by_service.items() if node in options.list_replicas(name))
        return next(own, self.description.survives)

    def get_availability_promise(self, options: Options, workload: str) -> AvailabilityPromise | None:
        return self.description.available

    def get_fault_duration_seconds(self, options: Options) -> float:
        return self.description.failover_seconds

    def get_max_recovery_seconds(self, options: Options) -> float:
        return self.description.recovery_seconds + self._startup_seconds
