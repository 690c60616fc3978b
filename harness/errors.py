"""The exceptions by which clients report outcomes, and one-line descriptions of exceptions in users' code."""

from __future__ import annotations

import os
import sysconfig
import traceback

_OURS = os.path.dirname(os.path.dirname(__file__)) + os.sep
_LIBRARY = sysconfig.get_path("stdlib") + os.sep


class Refused(Exception):
    """The operation definitely had no effect. It is recorded as `fail`."""


class Disconnected(Refused):
    """The operation had no effect, and the client is unusable. The next operation gets a new client."""


class Indeterminate(Exception):
    """The operation may have taken effect, or still may. It is recorded as `info`; the client is closed.

    `received` is what the client had already got, such as a message whose acknowledgement timed out. The
    `info` then has the value `{"received": received}`.
    """

    received: object = None  # for subclasses that do not call this constructor

    def __init__(self, *args: object, received: object = None) -> None:
        super().__init__(*args)
        self.received = received


class Unanswered(Indeterminate):
    """No response has come yet. The client stays in use, so that its connection outlives the fault."""


class ClientError(Exception):
    """A client inside the cluster raised an unexpected exception. The message says what and where."""


def raised(error: BaseException) -> str:
    """`ValueError: why (/the/file.py:7)`: the innermost line that is not of Python's own library.

    Of what an installed package raised, the user's line that called it. Of a file that is no Python, that
    file's line.
    """
    if isinstance(error, ClientError):  # the clients' process has said what and where
        return str(error)
    what, where = str(error), ""
    if isinstance(error, SyntaxError) and error.filename is not None:
        what, where = error.msg, f"{error.filename}:{error.lineno}"
    else:
        frames = traceback.extract_tb(error.__traceback__)
        places = [f"{one.filename}:{one.lineno}" for one in frames if not _is_of_python(one.filename)]
        if places and _is_installed(places[-1]):
            places += [one for one in places if not _is_installed(one) and not one.startswith(_OURS)]
        where = places[-1] if places else ""
    return f"{type(error).__name__}: {what}" + (f" ({where})" if where else "")


def _is_of_python(path: str) -> bool:
    return path.startswith("<frozen ") or (path.startswith(_LIBRARY) and "site-packages" not in path)


def _is_installed(path: str) -> bool:
    return "site-packages" in path or "dist-packages" in path
