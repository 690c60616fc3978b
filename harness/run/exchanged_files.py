"""Doubts a run whose nodes may have exchanged data through files that separate machines would not share."""

from __future__ import annotations

import asyncio

from splitbrain.harness.run.problems import Problems
from splitbrain.harness.worlds import Cluster, InjectionError
from splitbrain.harness.worlds.cluster import ClusterWithCommonFiles

_TIMEOUT_SECONDS = 30.0
_PATHS_SHOWN = 3


async def report_exchanged_files(cluster: Cluster, problems: Problems, load_seconds: float) -> None:
    """Add a doubt if there are such files. The load began `load_seconds` of real time ago."""
    if not isinstance(cluster, ClusterWithCommonFiles):
        return
    try:
        paths = await asyncio.wait_for(cluster.list_exchanged_files(load_seconds), _TIMEOUT_SECONDS)
    except (InjectionError, OSError) as error:
        message = f"The harness could not see whether the nodes have shared files: {error!r}"
        problems.add("doubt", message, code="unseen-files")
        return
    if not paths:
        return
    shown = ", ".join(paths[:_PATHS_SHOWN]) + (" and more" if paths[_PATHS_SHOWN:] else "")
    message = (
        f"The nodes wrote and read {shown}, which they all share here, but would not on separate machines. "
        "Keep each node's files in its working directory, `{data}` (in an adapter: "
        "`cluster.get_home_directory(node)/data`). If the nodes are meant to share storage, give it a "
        "directory of its own, and name that with --share."
    )
    problems.add("doubt", message, code="exchanged-files")
