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

The path of a verdict
---------------------
1. `harness.terms` gathers the system's declarations into `Terms`, and `exemptions.py` wraps each checker
   with them.
2. If the checker finds a violation, `windows.py` lists what each fault may have caused. `weakening.py` takes
   the permitted losses out of the history, and the checker runs again. `applications.py` does so for an
   application's checks.
3. `judgement.py` gives an `Excuse` to each exit, outage and missed time bound that an exemption or a doubt
   covers, and ranks the rest. `responses.py` repeats all this with doubted responses as successes.
4. `harness.store.failures` derives the typed failures and their keys from the results.

The path of an outage
---------------------
These modules read the periods of `checkers.service_account`:

    checkers.service             judges each period without a fault by `recovery.py`
    checkers.promised_service    judges the periods in which a promise of availability applies
    checkers.evidence.control    compares lasting errors with those of a fresh cluster without faults
    harness.run.absences         adds faults that last long enough to test a promise of availability
    harness.reading.harms        compares latencies and the nodes' processes with the baseline, for findings
    harness.run.starvation       decides whether saturated processors can explain an outage
    harness.reading.report.outage_story  names an outage's fault, its end and the nodes' last log lines
"""
