"""What a kept failure's file stands for: one run that may show the failure."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path

from msgspec.structs import replace

from splitbrain.harness import assembly, portable, registry, trust
from splitbrain.harness.campaigns.keeping.images import ImageExperiment
from splitbrain.harness.campaigns.shrinking.script_runs import ScriptExperiment as ScriptExperiment
from splitbrain.harness.campaigns.shrinking.steps import select_fault_steps
from splitbrain.harness.crash_images.image import is_image_file
from splitbrain.harness.faults.kinds import get_fault_kind
from splitbrain.harness.faults.operations import is_fault_start
from splitbrain.harness.faults.plan import NemesisError
from splitbrain.harness.reading.kept.entries import list_project_directories
from splitbrain.harness.reading.kept.needs import label_step, may_match
from splitbrain.harness.records.standings import Needs
from splitbrain.harness.scenarios import scenario
from splitbrain.harness.scenarios.fault_script import ELECTION, ScriptStep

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


def has_random_losses(experiment: Experiment | None) -> bool:
    """Return whether chance decides how many unsynced writes the script's faults take."""
    script = experiment.spec.script if isinstance(experiment, ScriptExperiment) else None
    faults = script.faults if script else []
    return any(get_fault_kind(step.fault.kind, step.value).loses_unsynced for step in faults)


def shift_entropy(experiment: Experiment, offset: int) -> Experiment:
    """Return the same script with other random choices."""
    if not isinstance(experiment, ScriptExperiment):
        return experiment
    return ScriptExperiment(replace(experiment.spec, entropy=experiment.spec.entropy + offset))


def remove_known_faults(experiment: Experiment, needs: Needs) -> Experiment | None:
    """Return a script without the faults that meet any need.

    Return None for a crash image, whose recording is such a run already.
    """
    if not isinstance(experiment, ScriptExperiment):
        return None
    spec = experiment.spec
    if spec.script is None:
        return ScriptExperiment(replace(spec, faults=[], startup=[], departures=[], left_out=[]))
    roles = spec.build_test_record(spec.world).roles

    def select_others(steps: Sequence[ScriptStep]) -> list[ScriptStep]:
        others = []
        for position, step in enumerate(steps):
            if is_fault_start(step.f) and step.moment != ELECTION:  # that wait kills the leader
                own = label_step(step.fault.kind, step.value, roles)
                if not any(may_match(need, label) for some in needs for need in some for label in own):
                    others.append(position)
        return select_fault_steps(steps, others)

    background, steps = select_others(spec.script.background), select_others(spec.script.steps)
    return ScriptExperiment(replace(spec, script=replace(spec.script, background=background, steps=steps)))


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
