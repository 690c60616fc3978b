"""Random numbers that are addressed by purpose and position, so that one draw never shifts another.

The fate of the 17th datagram from n1 to n2 depends only on the seed, that link and the number 17. Removing a
fault from a run therefore leaves the rest of the run unchanged, which is what makes shrinking work.
"""

from __future__ import annotations

from hashlib import blake2b

_MASK = (1 << 64) - 1


class RandomStream:
    """A deterministic sequence of random numbers, in which any position can be read directly.

    The sequence depends only on the seed and on `purpose`, a label such as "n1>n2 datagram".
    """

    __slots__ = ("_key",)

    def __init__(self, seed: int, purpose: str) -> None:
        digest = blake2b(f"{seed}/{purpose}".encode(), digest_size=8).digest()
        self._key = int.from_bytes(digest)

    def draw_bits(self, position: int, draw: int = 0) -> int:
        """Return the 64 random bits at `position`.

        Each position has eight independent values, and `draw` (0 to 7) selects one. The algorithm is
        SplitMix64 (Steele et al. 2014).
        """
        x = (self._key + 0x9E3779B97F4A7C15 * (position * 8 + draw + 1)) & _MASK
        x = ((x ^ (x >> 30)) * 0xBF58476D1CE4E5B9) & _MASK
        x = ((x ^ (x >> 27)) * 0x94D049BB133111EB) & _MASK
        return x ^ (x >> 31)

    def draw_uniform(self, position: int, draw: int = 0) -> float:
        """Return the random float in [0, 1) at `position` of the sequence.

        `draw` (0 to 7) selects one of the position's independent values.
        """
        return self.draw_bits(position, draw) / 18446744073709551616.0

    def draw_integer_below(self, limit: int, position: int, draw: int = 0) -> int:
        """Return the random integer from 0 to `limit` - 1 at `position` of the sequence.

        `draw` (0 to 7) selects one of the position's independent values.
        """
        return self.draw_bits(position, draw) * limit >> 64
