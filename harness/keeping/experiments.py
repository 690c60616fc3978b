"""What a kept failure's file stands for: one run that may show the failure."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from msgspec.structs import replace

from splitbrain.harness import assembly, registry, trust
from splitbrain.harness.crash_images.image import is_image_file
from splitbrain.harness.faults.plan import NemesisError
from splitbrain.harness.keeping.images import ImageExperiment
from splitbrain.harness.kept.entries import list_project_directories
from splitbrain.harness.scenarios import scenario
from splitbrain.harness.shrinking.script_runs import ScriptExperiment as ScriptExperiment
from splitbrain.harness.store import portable

Experiment = ScriptExperiment | ImageExperiment


def read_experiment(file: Path) -> Experiment:
    """Read a script, a scenario or an image. Raises BrokenScenario, StoreError and OSError."""
    if file.suffix == ".image" or is_image_file(file):
        return ImageExperiment.read(file)
    return ScriptExperiment(scenario.read(file))


def find_unsupported_fault(experiment: Experiment) -> str | None:
    """Return why this machine cannot inject the faults. Raises NemesisError if none can, and SetupError."""
    if isinstance(experiment, ImageExperiment):
        record = experiment.build_record()
    else:
        record = experiment.spec.build_test_record(experiment.spec.world)
    try:
        assembly.build_test(record)
    except NemesisError as error:
        assembly.build_test(replace(record, besides=[*record.besides, *record.forbidden]))
        return str(error)
    return None


def check_trust(experiment: Experiment, file: Path) -> None:
    """Raise TrustRequired if an experiment from `file` may run only with `--trust`."""
    if not isinstance(experiment, ScriptExperiment):
        raise trust.TrustRequired(file, "crash image", experiment.file.name, "can name commands")
    scenario.check_trust(experiment.spec, file)


@contextmanager
def allow_project_imports(file: Path, experiment: Experiment) -> Iterator[None]:
    """Within the block, let the trusted file of an entry name the modules of its project."""
    directories = portable.list_module_directories(experiment.spec) + list_project_directories(
        file.parents[2]
    )
    with registry.extend_module_search_path([*dict.fromkeys(directories)]):
        yield
