"""`splitbrain hunt`: a night whose entries are drawn while it goes on.

space       what the trials can draw from, given the system, the world and the user's options
checklist   when each ordinary fault is tried on each service, before and beside the search
columns     those faults
cells       their trials
callers     which services may call which
trials      what the search does next: the least tried of its goals
draw        from a seed to a trial, whose faults `nemesis.sampler` draws
experience  what earlier trials mean for a draw
places      learns the places that trials reach, and chooses those at which the next trial aims
requests    the trials with faults at requests
images      the trials that record crash images
session     runs the trials
progress    prints their progress
nightly     the hunts of a night's plan
obstacles   when a hunt stops because its trials do not start

`harness.night` runs the trials, and `harness.index.hunt` sums them up.
"""
