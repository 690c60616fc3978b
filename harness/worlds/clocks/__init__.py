"""Skews or speeds up the clocks of all processes on one node, in any language, without affecting others.

Theory of operation
-------------------
The machine's clock is not changed, and root is not needed. Programs read the time through the vDSO, a small
library that the kernel maps into each process. While a node's clock is skewed, the vDSO's functions in its
processes are replaced by ones that make the system call and add the skew (`vdso`). Patching stops a process
briefly (`ptrace`). Removing the skew restores the original functions.

A newly executed program starts with an unpatched vDSO. The node's init therefore traces its processes, stops
each after an exec, and patches it before its first instruction (`node`). Multithreaded processes are not
traced, because that would slow them down. Programs that they start are found within 0.1 s.

The kernel times out a wait with an absolute deadline by the machine's clock. While the node's clock is ahead,
the init itself times out waits on condition variables and semaphores, within 0.1 s (`waits`).

At a higher speed (`faster`), the same functions also multiply every clock. The init then traces all threads,
and shortens the timeout of each system call that has one (`timeouts`).

These are not skewed:

- The monotonic clock and the timers that use it, which is nearly all. The kernel would not honour a skewed
  one.
- Those waits while the clock is behind, and other timers with an absolute `CLOCK_REALTIME` deadline. They
  expire by the machine's clock, and so too late or at once.
- File timestamps, and other times that the kernel records.
- Programs that bypass the vDSO and make the system call themselves.
"""
