"""Scripted tests: a test function injects the faults and sends the requests itself.

Such a test is an ordinary run, which has a history, logs and a report. The run goes on in another thread, and
its nemesis performs whatever the test asks for.

cluster     the synchronous interface that the test gets
session     the run, and the hand-over of operations to its thread
nemesis     performs the test's faults and requests
faults      starts and ends the faults; fault_text builds their nemeses
turns       lets the test and a simulation take turns
requests    sends and records the test's requests
addresses   lets the test's own clients reach the nodes
recording   records those that the test sends with its own client
checking    checks both against a model, with the help of witness
promised    chooses the promise that each key must keep when the test ends
recovery    tells whether the system has recovered; deadlines says how long a wait may take
examination keeps a failed cluster up
options     builds the run's record from the test's keywords
outcome     describes how the test ended

`harness.suite.scripted` starts such a run for the `cluster` fixture, and `harness.standalone` without it.
"""
