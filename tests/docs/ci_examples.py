"""The manual's examples for CI, and the artifact that they upload."""

import re
import shutil
from pathlib import Path
from typing import Any

from tests.support.leaks import is_private

EXAMPLES = Path(__file__).parents[2] / "docs" / "examples" / "nightly"
STORE = "splitbrain-night"


def upload(settings: dict[str, Any], directory: Path) -> None:
    """Copy the files that upload-artifact would. It follows links, and refuses some characters."""
    for file in (file for pattern in settings["path"].splitlines() for file in directory.glob(pattern)):
        name = file.relative_to(directory / STORE)
        assert not is_private(name) and "latest" not in name.parts and not re.search('[":<>|*?]', str(name))
        (directory / "artifact" / name).parent.mkdir(parents=True, exist_ok=True)
        shutil.copy(file, directory / "artifact" / name)
