"""The exit codes that are not verdicts, and the commands' errors and lines of output."""

import codecs
import io
import sys

from splitbrain.harness.support.terminal import make_printable

USAGE_ERROR = 64
BROKEN_INPUT = 65
INTERNAL_ERROR = 70
"""EX_SOFTWARE of sysexits.h. Python exits with 1 after an exception, which is the code of `invalid`."""
INTERRUPTED = 130
"""The exit code after Ctrl-C. Shells use the same code for a process that SIGINT has killed."""


class CommandError(Exception):
    """An error that ends a command. `dispatch` prints it after the command's name, and returns `code`."""

    def __init__(self, message: str, code: int = USAGE_ERROR) -> None:
        super().__init__(message)
        self.code = code


def describe_error(error: Exception) -> str:
    """Format an error for the user. A file error gives the path and the reason, without the errno."""
    if isinstance(error, OSError) and error.filename is not None:
        return f"{error.filename}: {error.strerror}"
    return str(error)


def escape_unencodable_output() -> None:
    """Make the standard output escape the characters that its encoding lacks, as the standard error does."""
    if isinstance(sys.stdout, io.TextIOWrapper) and codecs.lookup(sys.stdout.encoding).name != "utf-8":
        sys.stdout.reconfigure(errors="backslashreplace")


def print_line(line: str) -> None:
    sys.stdout.write(make_printable(line) + "\n")
    sys.stdout.flush()


def print_lines(text: str) -> None:
    for line in text.split("\n"):
        print_line(line)


def print_error(line: str) -> None:
    sys.stderr.write(make_printable(line) + "\n")
