"""The size of the long random campaigns.

With SPLITBRAIN_NIGHTLY=1 they take more than ten processor hours. SPLITBRAIN_SLICE=K/N runs the Kth of N
equal parts, so that several machines or nights can share them.
"""

import os

from tests.support.parts import parse_part

IS_NIGHTLY = bool(os.environ.get("SPLITBRAIN_NIGHTLY"))


_SLICE, _SLICES = parse_part(os.environ.get("SPLITBRAIN_SLICE") or "1/1")


def examples(default, nightly):
    """Return how many examples Hypothesis tries. At night they are random, so the slices differ."""
    return max(default, -(-nightly // _SLICES)) if IS_NIGHTLY else default


def seeds(default, nightly):
    """Return the first `default` seeds, or at night this slice of the first `nightly` ones."""
    return range(_SLICE - 1, nightly, _SLICES) if IS_NIGHTLY else range(default)


def cases(everything, is_daily):
    """Return the daily cases, and at night also this slice of the others."""
    return [
        case
        for number, case in enumerate(everything)
        if is_daily(case) or (IS_NIGHTLY and number % _SLICES == _SLICE - 1)
    ]
