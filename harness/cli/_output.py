"""The exit codes that are not verdicts, and the commands' lines of output."""

import sys

USAGE_ERROR = 64
BROKEN_INPUT = 65
INTERNAL_ERROR = 70
"""EX_SOFTWARE of sysexits.h. Python exits with 1 after an exception, which is the code of `invalid`."""


def print_line(line: str) -> None:
    sys.stdout.write(line + "\n")


def print_error(line: str) -> None:
    sys.stderr.write(line + "\n")
