"""The judge: decides a run's outcome from its failures, exemptions and doubts, and a night's from its runs.

An *exemption* is what the user or the adapter has declared, and lets a run pass. A *doubt* is what the
harness could not rule out, and makes it `unknown`. The judge reads only what a run stores, so
`splitbrain check` repeats its decision. Start with `judgement.py`; docs/judgement.md is the user's view.

Laws
----
1. A fault excuses only what it could have caused (`windows.py`, `outages.py`, `restarts.py`).
2. An excused failure hides no other (`exemptions.py`, `weakening.py`, `applications.py`).
3. Doubt never makes a pass (`doubts.py`, `refusals.py`, `responses.py`, `cells.py`, `hunts.py`, `nights.py`).
4. Recovered means that the system serves as before (`recovery.py`, `restarts.py`).
"""

from typing import TYPE_CHECKING

from splitbrain._compat.finder import forward_names

if not TYPE_CHECKING:
    __getattr__ = forward_names(__name__)
