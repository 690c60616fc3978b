"""Holds single goroutines of an unmodified Go program, while the others and the garbage collector go on.

Theory of operation
-------------------
A thread that merely waits at a breakpoint would freeze the program at its next garbage collection. The
runtime must see a blocking system call instead.

Most Go functions begin with a check of the stack's size. If it fails, they jump to a *stub*, which saves the
arguments, calls `morestack`, reloads the arguments and starts the function again (`program`). The scheduler
preempts goroutines at that call, so the stack is fully described to the collector there, and a correct
program tolerates a delay. The exception is a goroutine that is pinned to its processor or holds a lock of the
runtime (`canPreemptM` in runtime/preempt.go), and such a one is not held.

The node's init sends a goroutine from a breakpoint at the function's entry into the stub (`tracer`). It
replaces the call by one of `runtime.entersyscallblock`, keeps the thread stopped, and then has it call
`runtime.exitsyscall`. This needs no symbols. The offset of the thread's count of locks is read from the
program's own code.
"""
