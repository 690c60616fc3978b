"""Does once, in the process from which the workers are forked, what each check of an image would repeat."""

from __future__ import annotations

from splitbrain.harness import assembly, checker_assembly
from splitbrain.harness.crash_images.jobs import ImageJob, preload_modules
from splitbrain.harness.history import History
from splitbrain.harness.support.kernels import dispatch
from splitbrain.harness.worlds.netns.cluster import start_hub_server

_SAMPLE_EVENTS = 400


def prepare_workers(job: ImageJob, *, loads_kernels: bool) -> None:
    """Load what the checks need. With `loads_kernels`, the workers also share the cached kernels."""
    start_hub_server()
    preload_modules(job)
    recording = job.read_recording()
    record = recording.record
    has_user_code = ":" in record.system + record.workload or any(
        fault.is_custom for fault in record.plan.faults
    )
    if loads_kernels and not has_user_code:
        dispatch.prefer_cached_kernels()
        history = History.read(recording.directory / "history.jsonl", keep=False)
        sample = History(history.ops[:_SAMPLE_EVENTS])
        for checker in checker_assembly.build_in_process_checkers(assembly.build_test(record)):
            checker.check(sample)
