"""`splitbrain hunt`: a night whose entries are drawn while it goes on.

space       what the trials can draw from, given the system, the world and the user's options
trials      from a seed to a trial
faults      the styles of a trial's faults, built from `fault_choices`
experience  what earlier trials mean for a draw
session     runs the trials and shows their progress
nightly     the hunts of a night's plan
obstacles   when a hunt stops because its trials do not start

script_extraction  reads from a failed trial the faults that `harness.shrinking.search` shrinks
script_injection   injects the faults of a script
script_runs        runs scripts, for shrinking and for a replay

`harness.night` runs the trials, and `harness.index.hunt` sums them up.
"""
