"""The wall clock of a node: of all its processes, whatever they are written in, and of nobody else's.

Theory of operation
-------------------
The machine's own clock stays as it is, and nobody needs to be root. Programs tell the time by functions
that the kernel puts into each process. While a node's clock is off, its processes have others in their place,
which ask the kernel and add what is to be wrong (`vdso`). To get them, a process stands still for a moment
(`ptrace`). Once the clock is right again, so are the functions.

A new program begins with the kernel's functions. So the node's init follows its processes: whoever becomes
another program stands still before the first instruction of it, and gets ours (`node`). Processes with
several threads are not followed, as that would slow them down: programs that they begin are found within a
tenth of a second.

The kernel ends a wait until a time of day by the machine's clock. While the node's clock is ahead, the init
ends the waits of condition variables and semaphores itself, within a tenth of a second (`waits`).

Some things do not change:

- the monotonic clock, and timers that go by it, as nearly all do. The kernel would not believe another one.
- those waits while the clock is behind, and other timers that a program sets by the wall clock
  (`CLOCK_REALTIME`, with an absolute time): they end by the machine's clock, and so too late or at once.
- the times of files, and whatever else the kernel writes down itself
- a program that asks the kernel itself, past these functions
"""
