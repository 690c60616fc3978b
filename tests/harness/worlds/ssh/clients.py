"""Clients that live on hosts."""

from __future__ import annotations


class Plain:
    def ask(self) -> int:
        return 42


class Needy:
    def __init__(self) -> None:
        import no_such_library_anywhere  # type: ignore[import-not-found]  # noqa: F401
