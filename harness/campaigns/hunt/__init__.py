"""`splitbrain hunt`: a night whose entries are drawn while it goes on.

policy      which trial starts next. Read it first
planner     builds the policy's table from the hunt's record, and draws the chosen trial
space       what the trials can draw from, given the system, the world and the user's options
checklist   the rows that try each ordinary fault on each service
columns     those faults
cells       their trials; `failovers` plans those that hit one replica at a time
callers     which services may call which
search      the rows beside the checklist; `trials` draws theirs without a hunt
draw        from a seed to a trial, whose faults `nemesis.sampler` draws
experience  what earlier trials mean for a draw
places      learns the places that trials reach, and chooses those at which the next trial aims
requests    the trials with faults at requests
images      the trials that record crash images
scheduler   gives the machine's free slots to the planner
session     runs a hunt
progress    prints their progress
nightly     the hunts of a night's plan
obstacles   when a hunt stops because its trials do not start

`harness.campaigns.night` runs the trials, and `harness.reading.index.hunt` sums them up.
"""
