"""Remembers in the store which places and signs have had their turn."""

from __future__ import annotations

import re
from collections.abc import Callable
from pathlib import Path

from splitbrain.harness import store
from splitbrain.harness.crash_images.search import ImageSearch
from splitbrain.harness.crash_images.triage import Tally
from splitbrain.harness.store import StoreError, places


class PlaceMemory:
    """The store's table of the checks at each place and for each sign. No verdict depends on it."""

    def __init__(self, root: Path, record: store.TestRecord, warn: Callable[[str], None]) -> None:
        self.earlier = Tally()
        self._path = places.get_image_table_path(root, record.system, len(record.nodes))
        self._warn = warn
        try:
            for label, place in places.read_table(self._path).places.items():
                self.earlier.quick[label] = place.tries.get("quick", 0)
                self.earlier.thorough[label] = place.tries.get("thorough", 0)
        except StoreError as error:
            warn(f"the places of earlier runs are unknown: {error}")

    def add(self, search: ImageSearch) -> None:
        search.points.note_calls()
        tally, suspicious = search.tally, search.list_suspicious_places()
        labels = search.points.counts + tally.quick + tally.thorough
        try:
            with places.edit_table(self._path) as table:
                for label in filter(re.compile(places.LABEL).match, labels):
                    place = table.places[label] = table.places.pop(label, places.PlaceRecord())
                    place.reached += 1
                    for check, counts in (("quick", tally.quick), ("thorough", tally.thorough)):
                        place.tries[check] = place.tries.get(check, 0) + counts[label]
                    if label in suspicious:
                        place.tries["quick"] = 0
                table.trim()
        except StoreError as error:
            self._warn(f"the places are not saved: {error}")
