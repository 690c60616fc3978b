"""What hunts have learned about a system's places, on disk.

    store/places/<system>-<world>-<digest>.json     a `PlaceTable`
    store/places/lock                               held during a change

The file holds no options or commands. `harness.campaigns.hunt.places` uses only those of its values that the
hunt could have drawn itself.

A table keeps up to `PLACES_MAX` places of each kind. Reading it needs no `--trust`, and deleting the
directory makes hunts start again.
"""

from __future__ import annotations

import hashlib
import re
from collections import Counter
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Annotated

import msgspec

from splitbrain.harness import store
from splitbrain.harness.records import formats
from splitbrain.harness.store import StoreError, file_locks, marking, ownership, paths
from splitbrain.harness.store.upgrade import upgrade

PLACES_MAX = 2000
"""The most places of one kind in a table."""
ROUTES_MAX = 3
"""The most routes to one place."""
LABEL = r"\A[a-z]+:[^\x00-\x1f\x7f-\x9f|]{1,300}\Z"
"""The pattern of a place's name."""

_BYTES_MAX = 64 << 20
_LOCK_SECONDS = 10.0

_Count = Annotated[int, msgspec.Meta(ge=0, le=10**12)]


class Route(msgspec.Struct, frozen=True, kw_only=True):
    """The drawn choices of a trial that reached a place."""

    workload: str
    plan: Annotated[str, msgspec.Meta(max_length=50_000)]
    nodes: int | None
    settings: dict[str, str]
    concurrency: Annotated[int, msgspec.Meta(ge=1, le=1000)]
    rate: Annotated[float, msgspec.Meta(ge=0.01, le=100_000)]
    seconds: Annotated[float, msgspec.Meta(ge=0.01, le=3600)]


class PlaceRecord(msgspec.Struct, omit_defaults=True):
    """One place with its entries. An entry is a fault and a node's role, such as "kill:leader"."""

    reached: _Count = 0
    """How many trials reached the place."""
    routes: list[str] = []
    """The latest of those trials, as keys of `PlaceTable.routes`. A request has "request:WORKLOAD"."""
    tries: dict[str, _Count] = {}
    """How many trials aimed at the place, by entry."""
    hits: _Count = 0
    """In how many trials a fault took effect there."""
    wasted: _Count = 0
    """How many of the tries missed the place, or only repeated a known failure."""
    recorded: _Count = 0
    """How many of the trials that reached the place had crash images."""


class PlaceTable(msgspec.Struct, kw_only=True):
    """The places of one system in one world, with the most recently reached one last."""

    format: int = formats.PLACES
    trials: dict[str, _Count] = {}
    """For each kind of place, how many trials reached any."""
    places: dict[Annotated[str, msgspec.Meta(pattern=LABEL)], PlaceRecord] = {}
    routes: dict[str, Route] = {}

    def trim(self) -> None:
        """Forget the places over the limit that were reached longest ago, and the routes to no place."""
        counts: Counter[str] = Counter()
        for label in [*reversed(self.places)]:
            counts[kind := label.partition(":")[0]] += 1
            if counts[kind] > PLACES_MAX:
                del self.places[label]
        used = {key for place in self.places.values() for key in place.routes}
        self.routes = {key: route for key, route in self.routes.items() if key in used}


def get_table_path(root: Path, system: str, world: str) -> Path:
    name = re.sub(r"[^A-Za-z0-9]+", "-", f"{Path(system).name}-{world}")[:80]
    return root / "places" / f"{name}-{hashlib.sha256(ascii((system, world)).encode()).hexdigest()[:8]}.json"


def get_image_table_path(root: Path, system: str, nodes: int) -> Path:
    """Return the table of crash images. Each size has one, because peers repair what a lone server loses."""
    return get_table_path(root, system, f"crash-images-{nodes}")


def read_table(path: Path) -> PlaceTable:
    """Read a table, which is empty if there is no file. Raises StoreError."""
    paths.require_safe_path(path.parent)
    try:
        with paths.require_safe_path(path).open("rb") as file:
            data = file.read(_BYTES_MAX)
        return msgspec.json.decode(upgrade("places.json", data, path), type=PlaceTable)
    except FileNotFoundError:
        return PlaceTable()
    except (OSError, msgspec.DecodeError, UnicodeDecodeError, RecursionError) as error:
        raise StoreError(f"{path}: {error}; delete the file to learn the locations anew") from error


@contextmanager
def edit_table(path: Path) -> Iterator[PlaceTable]:
    """Yield the stored table, and then replace it atomically. Other hunts wait. Raises StoreError."""
    try:
        marking.prepare_subdirectory(paths.require_safe_path(path.parent))
        with paths.require_safe_path(path.with_name("lock")).open("ab") as lock:
            if not file_locks.acquire(lock, seconds=_LOCK_SECONDS):
                raise StoreError(f"{path}: another hunt keeps it locked; end that hunt, or let it continue")
            yield (table := read_table(path))
            if not ownership.write_file(path, msgspec.json.encode(table)):
                raise StoreError(f"{path}: splitbrain did not make this file; move it, or use another store")
    except OSError as error:
        raise store.make_unwritable_error(path, error) from error
