"""The directory on disk that holds the changes to a private copy of the machine's files."""

from __future__ import annotations

import os
import subprocess
import tempfile
from contextlib import suppress
from pathlib import Path

_PREFIX = ".splitbrain-changes-"

# A node may have left directories read-only. After a kill of the harness, it may also write a moment longer.
_REMOVAL = """read -r _
rm -rf "$1" || { chmod -R u+rwX "$1"; rm -rf "$1"; } || { sleep 1; rm -rf "$1"; }"""


class ChangesDirectory:
    """A new directory, which is removed when it is closed, or when this process dies."""

    def __init__(self, parent: str | Path) -> None:
        """Raises OSError."""
        self.path = os.path.realpath(tempfile.mkdtemp(prefix=_PREFIX, dir=parent))
        # A team's directory passes on its group and its access list, which a user namespace cannot map.
        with suppress(OSError):
            os.chown(self.path, -1, os.getegid())
            os.chmod(self.path, 0o700)
        with suppress(OSError):
            os.removexattr(self.path, "system.posix_acl_default")
        self._guard = subprocess.Popen(
            ["/bin/sh", "-c", _REMOVAL, "guard", self.path],
            env={"PATH": os.pathsep.join([os.defpath, os.environ.get("PATH", "")])},
            stdin=subprocess.PIPE,
            stdout=subprocess.DEVNULL,
            stderr=subprocess.DEVNULL,
            start_new_session=True,
        )

    def close(self) -> None:
        """Remove the directory. The processes that used the copy must have ended."""
        self._guard.communicate(b"\n")
