"""Faster time on hosts."""

from collections.abc import Callable

import pytest

from tests.harness.worlds.faster_time import check_faster_time


@pytest.mark.nightly
def test_nodes_and_clients_run_faster(opened: Callable[..., None]) -> None:
    opened(check_faster_time)
