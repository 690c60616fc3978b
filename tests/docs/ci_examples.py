"""The manual's examples for CI, and the artifact that they upload."""

import re
import shutil
from pathlib import Path

import yaml

from tests.support.leaks import is_private

EXAMPLES = Path(__file__).parents[2] / "docs" / "examples" / "nightly"
STORE = "splitbrain-night"


def list_published_patterns(file: Path) -> list[str]:
    """Return what a job uploads, after checking that its cache has the same files."""
    workflow = yaml.safe_load(file.read_text())
    if "jobs" not in workflow:
        assert workflow["night"]["cache"]["paths"] == workflow["night"]["artifacts"]["paths"]
        return [*workflow["night"]["artifacts"]["paths"]]
    job = workflow["jobs"]["night"]
    steps = [step for step in job["steps"] if re.search("cache|upload", step.get("uses", ""))]
    assert [step["with"]["path"] for step in steps] == ["${{ env.PUBLISHABLE }}"] * 3
    return [*job["env"]["PUBLISHABLE"].splitlines()]


def upload(job: Path, directory: Path) -> None:
    """Copy the files that upload-artifact would. It follows links, and refuses some characters."""
    for file in (file for pattern in list_published_patterns(job) for file in directory.glob(pattern)):
        name = file.relative_to(directory / STORE)
        assert not is_private(name) and "latest" not in name.parts and not re.search('[":<>|*?]', str(name))
        (directory / "artifact" / name).parent.mkdir(parents=True, exist_ok=True)
        shutil.copy(file, directory / "artifact" / name)
