"""Tells a system file from an adapter by its name, without opening it."""

SUFFIX = ".toml"


def is_system_file(name: str) -> bool:
    """Return whether a value of `--system` names a file, and not an adapter."""
    return name.lower().endswith(SUFFIX)
