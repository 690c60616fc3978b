"""Scripted tests: a test function injects the faults and sends the requests itself.

Such a test is an ordinary run, which has a history, logs and a report. The run goes on in another thread, and
its nemesis performs whatever the test asks for.

cluster     the synchronous interface that the test gets
session     the run, and the hand-over of operations to its thread
nemesis     performs the test's faults and requests
"""
