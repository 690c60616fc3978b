"""Faster time in containers."""

from pathlib import Path

import pytest

from splitbrain.harness.worlds.docker.cluster import Docker
from tests.harness.worlds.docker.conftest import OnTheEnginesMachine
from tests.harness.worlds.faster_time import check_faster_time


@pytest.mark.nightly
def test_nodes_and_clients_run_faster(on_the_engines_machine: OnTheEnginesMachine, tmp_path: Path) -> None:
    async def main() -> None:
        cluster = await Docker().open(("n1", "n2"), tmp_path)
        try:
            await check_faster_time(cluster)
        finally:
            await cluster.close()

    on_the_engines_machine(main())
