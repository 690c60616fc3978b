"""Runs nftables commands through libnftables, in this process and its network namespace.

Each call of `run` is one transaction: either all of its commands take effect, or none does. The `nft` program
needs 5 to 16 ms for that. With the library and a reused context, partitioning five nodes takes a fraction of
a millisecond.

The library is loaded with ctypes; its C interface is small (libnftables(3)). Debian's package is
libnftables1.
"""

from __future__ import annotations

import ctypes
import re
import threading
from collections.abc import Collection


class NftablesError(Exception):
    """An error for a transaction that nftables refused, so that nothing changed. The message is nft's own."""


class Nftables:
    """A libnftables context. Its netlink socket binds it to the network namespace in which it was created.

    Raises OSError if the library is not installed.
    """

    def __init__(self) -> None:
        library = ctypes.CDLL("libnftables.so.1")
        library.nft_ctx_new.argtypes = [ctypes.c_uint32]
        library.nft_ctx_new.restype = ctypes.c_void_p
        library.nft_run_cmd_from_buffer.argtypes = [ctypes.c_void_p, ctypes.c_char_p]
        for name in ("nft_ctx_buffer_output", "nft_ctx_buffer_error"):
            getattr(library, name).argtypes = [ctypes.c_void_p]
        for name in ("nft_ctx_get_output_buffer", "nft_ctx_get_error_buffer"):
            getattr(library, name).argtypes = [ctypes.c_void_p]
            getattr(library, name).restype = ctypes.c_char_p
        self._library = library
        self._one_at_a_time = threading.Lock()
        self._context = library.nft_ctx_new(0)
        if self._context is None:
            raise OSError("libnftables could not make a context")
        # Otherwise the library writes to this process's stdout and stderr.
        library.nft_ctx_buffer_output(self._context)
        library.nft_ctx_buffer_error(self._context)

    def run(self, commands: str) -> str:
        """Run the commands (nft(8) syntax, one per line) as one transaction, and return their output."""
        with self._one_at_a_time:
            failed = self._library.nft_run_cmd_from_buffer(self._context, commands.encode())
            # Reading a buffer also empties it: both are read every time.
            output: bytes = self._library.nft_ctx_get_output_buffer(self._context)
            error: bytes = self._library.nft_ctx_get_error_buffer(self._context)
        if failed:
            raise NftablesError(error.decode(errors="replace").strip() or "nftables gave no reason")
        return output.decode(errors="replace")

    def read_packet_count(self, chain: str) -> int:
        """Return the sum of the counters in a chain, which is named with its family and table."""
        return sum(map(int, re.findall(r"counter packets (\d+)", self.run(f"list chain {chain}"))))


def format_dropping_chain(chain: str, probe_ports: Collection[int]) -> str:
    """Return the commands that make a chain drop all packets, and count the system's from zero.

    Two kinds are not the system's: the harness's probes, and the kernel's discovery of neighbours and groups.
    """
    rules = ["meta l4proto { 1, 2, 58 } drop"]  # ICMP, IGMP and ICMPv6; an image may lack /etc/protocols
    if probe_ports:
        ports = ", ".join(map(str, set(probe_ports)))
        rules.append(f"udp sport {{ {ports} }} udp dport {{ {ports} }} drop")
    return f"flush chain {chain}\n" + "".join(f"add rule {chain} {one}\n" for one in (*rules, "counter drop"))
