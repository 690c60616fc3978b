"""The run loop: phases, interpreter, recorder and checking.

`loop` opens the world, `phases` orders the run, and `interpreter` performs the operations on one asyncio
thread. `audit` verifies each fault. `recovery` waits until the system has settled and the workload's
requirements have their evidence, and `watch` keeps sending operations while an application's checks wait.
`checking` runs the checkers. A client library that opens its own sockets runs in a process inside the world,
behind a proxy.
"""
