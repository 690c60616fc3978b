"""Systems that a TOML file describes, selected as `--system=FILE.toml`. See docs/reference/system-file.md.

file      the file's format, and its validation
http      the client for the file's table of HTTP requests
system    the adapter, which is an ordinary `System`
"""

SUFFIX = ".toml"


def is_system_file(name: str) -> bool:
    """Return whether a value of `--system` names a file, and not an adapter."""
    return name.lower().endswith(SUFFIX)
