"""Measures how many published outage bugs of client libraries `splitbrain hunt` finds in small applications.

    python -m benchmarks.outages install [NAME...]          the applications, with both releases
    python -m benchmarks.outages confirm STORE [NAME...]    a directed run of each release
    python -m benchmarks.outages hunt STORE [NAME...]       one pass, with the time to each bug
    python -m benchmarks.outages report STORE               its tables

Packages come from PyPI and npm. The applications need redis-server, PostgreSQL and Node.js. A pass continues
where it was interrupted.

Rules
-----
1. Both releases of a bug have the same application and system file. The file promises only what the
   application is built for, and names no fault.
2. A hunt gets the system file, a seed and a budget. It runs once, and is stopped when it has found the bug
   of an affected release. On a fixed release, it spends the whole budget.
3. A run shows a bug if it has one of the bug's failure keys, and one of the bug's faults has hit the bug's
   service. No message is read.
4. The bug is found as a failure if such a run is red. It is found as a finding if the hunt has excused such a
   run, as releases up to 0.7.0 did after a new address.
5. Every other failure or excused failure is listed, for either release.

Two bugs can have the same key, so rule 3 is weaker for a run with further faults. The report therefore names
the faults of the simplest run.

The benchmark is not blind: the hunt's ordinary faults were chosen with several of these bugs in view. Some
applications also shorten their library's timeouts. The pool of `psycopg-give-up` gives up after 30 s instead
of the default 300 s, which no outage of a five-minute hunt would reach. With 0.6.0, the fixed releases were
hunted three or four at a time, on saturated cores. The manual's figure is from a machine with a load of 10.

Defects of the fixed releases
-----------------------------
- kombu 5.4.2, after a power cut of Redis: Celery's worker notices the lost connection, but then waits in
  `Channel.close` for the response to its `BRPOP`. That has the key of kombu's published bug, so only a kill
  or a stop counts for that bug. This rule was added after the measured hunt.
- BullMQ 1.40.0, after a power cut of Redis: the worker stops, as in `bullmq-half-open`.
- All three releases of BullMQ, after `readdress`: the API's requests hang, because the application sets no
  timeout for its commands.
- A crash image can keep Redis or PostgreSQL from starting, as in docs/found/redis-log-zeros.md.
"""
