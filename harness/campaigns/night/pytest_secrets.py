"""Finds the secrets that a pytest test may repeat in its ID, its failure or the reason for its skip."""

from __future__ import annotations

import os
from contextlib import suppress
from pathlib import Path

from splitbrain.harness.run.secret_sources import list_dotenv_secrets
from splitbrain.harness.store.checkouts import iter_enclosing
from splitbrain.harness.store.night import EntryRecord
from splitbrain.harness.store.redaction import list_argument_secrets
from splitbrain.harness.support.secrecy import Secrets, context


def collect_secrets(entry: EntryRecord, files: list[Path]) -> Secrets:
    """Return the secrets of the environment, the entry's arguments, and the files with their conftest.py."""
    assert entry.test is not None
    secrets = Secrets(public=[*map(str, (Path.cwd(), *files))])
    secrets.add(context.list_inherited_secrets(os.environ))
    secrets.add(context.list_secrets(entry.test.arguments))
    secrets.add(list_argument_secrets(entry.options))
    directories = [file.absolute() if file.is_dir() else file.absolute().parent for file in files]
    secrets.add(list_dotenv_secrets([Path.cwd(), *directories]))
    conftests = [parent / "conftest.py" for directory in directories for parent in iter_enclosing(directory)]
    for source in (*files, *conftests):
        with suppress(OSError):
            secrets.add(context.list_quoted_secrets(source.read_text(errors="replace")))
    return secrets
