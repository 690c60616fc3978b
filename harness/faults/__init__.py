"""Fault kinds, their values, and their timeline in a history.

`active` holds the faults that are in effect during a run. Afterwards, each completion is decoded into a typed
`FaultRecord`, from which `timeline` derives the cluster's state. `places` names the system calls, requests
and log lines at which a hunt aims later faults.
"""
