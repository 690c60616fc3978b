"""What a kept failure's file stands for: one run that may show the failure."""

from __future__ import annotations

import math
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path

from msgspec.structs import replace

from splitbrain.harness import registry, trust
from splitbrain.harness.crash_images.image import is_image_file
from splitbrain.harness.keeping.images import ImageExperiment
from splitbrain.harness.kept.entries import SCRIPT, list_project_directories
from splitbrain.harness.scenarios import scenario
from splitbrain.harness.scenarios.replay import replay
from splitbrain.harness.shrinking.script_runs import run_script
from splitbrain.harness.store import Results, portable
from splitbrain.harness.trust import search_path


@dataclass(frozen=True)
class ScriptExperiment:
    """A fault script on real processes, or a scenario in the simulator."""

    spec: scenario.Scenario
    file_name = SCRIPT

    def run(self, root: Path, *, is_known: bool, deadline: float = math.inf) -> tuple[Path, Results]:
        """Run once in the store `root`. If the failure `is_known`, no long wait confirms it."""
        if self.spec.script is None:
            return replay(self.spec, self.spec.world, root, trusted=True)[:2]
        run = run_script(self.spec, root, _build_replay_command, is_known=is_known)
        return run.directory, run.results

    def write(self, file: Path, repeats: tuple[int, int]) -> None:
        script = self.spec.script and replace(self.spec.script, failures=repeats[0], runs=repeats[1])
        scenario.write(replace(self.spec, script=script), file)


Experiment = ScriptExperiment | ImageExperiment


def _build_replay_command(file: Path) -> list[str]:
    return [*search_path.build_pythonpath_prefix(file), "splitbrain", "replay", "--trust", str(file)]


def read_experiment(file: Path) -> Experiment:
    """Read a script, a scenario or an image. Raises BrokenScenario, StoreError and OSError."""
    if file.suffix == ".image" or is_image_file(file):
        return ImageExperiment.read(file)
    return ScriptExperiment(scenario.read(file))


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
