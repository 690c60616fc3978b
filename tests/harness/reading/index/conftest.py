"""Stores of many nights, made of a few real runs in memory."""

from __future__ import annotations

from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from tests.support.nights import REAL, Nights, Runs, drive


@pytest.fixture(scope="session")
def real(tmp_path_factory: pytest.TempPathFactory) -> Runs:
    """One run of each kind: what was run, and what came out."""
    folder = tmp_path_factory.mktemp("real")
    with ThreadPoolExecutor() as pool:  # most of their time they wait
        folders = [folder / "-".join(one).replace(" ", "-") for one in REAL]
        return dict(zip(REAL, pool.map(drive, REAL, folders), strict=True))


@pytest.fixture
def nights(tmp_path: Path, real: Runs) -> Nights:
    """An empty store."""
    return Nights(tmp_path / "store", real)


@pytest.fixture
def six_nights(nights: Nights) -> Nights:
    """Two bugs come with version 1.3 in the third night, and the fifth fixes one of them."""
    for version, *wrong in (
        ["1.1"], ["1.2"], ["1.3", "loses writes", "reads stale"], ["1.3", "loses writes", "reads stale"],
        ["1.4", "reads stale"], ["1.4", "reads stale"],
    ):  # fmt: skip
        nights.night(version, *wrong)
    return nights
