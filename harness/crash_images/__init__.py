"""Crash images: after a run, starts the system on the disk states that a crash during it could have left.

recording   follows the run, and decides which of its instants can become images
homes       polls the files beside each node's `data`
points      finds the crash points in the journals, and groups them by place
stakes      follows how much of the workload's data each file holds
risk        orders the places
image       builds the image of a point, and reads and writes its file
oracle      checks that a failed image has the files which no crash can take
validation  checks a file before anything runs on it
history     the history up to the crash, and the reads that show what survived
draws       restores the workload's generator as it was at the crash
life        chooses the operations and the maintenance that follow the recovery
quick       starts one node alone on many images
thorough    starts the whole cluster on one image, as a run that continues the history
jobs        the two checks as jobs of the pool
signs       what the quick checks have seen
triage      confirms the failures, and tells them apart
reduction   finds the losses that a failed power cut needs
search      spends the budget on the checks
agenda      hands out the points, so that searches which run at once check different places
turns       stores the counts of checks that the searches share

second_crashes  chooses the recoveries that are recorded and crashed again
aimed_crashes   the live faults that confirm a failure which an image alone cannot prove

Each node's disk appends its changes to a journal (`harness.worlds.disk.journal`), from which a job rebuilds
the files (`harness.worlds.disk.rebuild`). A thorough check is a `run_and_check` whose test has a
`Resumption`: the nodes' files and the history so far, in place of a set-up. `harness.run.continuation` lets
its workload go on, and `harness.reading.judge.resumed` has the rules for its outcome. A reduction tries only
the states that `harness.worlds.disk.writeback` allows. `harness.execution.images` puts a failed image in the
place of the recorded run, so all later code sees an ordinary failure.
"""
