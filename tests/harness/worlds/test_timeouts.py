"""Each kind of timed wait ends early in real time, and on time by the clock of the process."""

from __future__ import annotations

import json
import shutil
import subprocess
import sys
import time
from pathlib import Path

import pytest

FACTOR, SECONDS = 50, 50
"""A wait takes one real second. One that is not shortened exceeds the timeout of `run_faster`."""

PRELUDE = f"""
import ctypes, json, os, select, signal, struct, sys, threading, time
from splitbrain.harness.worlds.clocks import faster
from splitbrain.harness.worlds.skew import ClusterTimeScale
now = time.time_ns()
faster.accelerate_own_process(ClusterTimeScale({FACTOR}, now, now))
SECONDS, libc = {SECONDS}, ctypes.CDLL(None, use_errno=True)
def call(*arguments):
    return libc.syscall(*(ctypes.c_long(one) if isinstance(one, int) else one for one in arguments))
def times(*seconds, unit=10**9):
    fields = [field for one in seconds for field in divmod(round(one * unit), unit)]
    return ctypes.create_string_buffer(struct.pack(f"{{len(fields)}}q", *fields), 8 * len(fields))
def read(buffer, index=0, unit=10**9):
    whole, fraction = struct.unpack_from("qq", buffer, 16 * index)
    return whole + fraction / unit
"""

WAITS = """
def timerfd(clock, flags, expiry):
    fd = call(283, clock, 0)
    assert call(286, fd, flags, times(0, expiry), 0) == 0
    os.read(fd, 8)
def alarm():
    signal.setitimer(signal.ITIMER_REAL, SECONDS)
    signal.sigwait([signal.SIGALRM])
signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGALRM])
word, events, epoll = ctypes.create_string_buffer(4), ctypes.create_string_buffer(12), select.epoll()
WAITS = {
    "poll": lambda: call(7, 0, 0, SECONDS * 1000),
    "ppoll": lambda: call(271, 0, 0, times(SECONDS), 0, 8),
    "select": lambda: call(23, 0, 0, 0, 0, times(SECONDS, unit=10**6)),
    "pselect": lambda: call(270, 0, 0, 0, 0, times(SECONDS), 0),
    "epoll_wait": lambda: call(232, epoll.fileno(), events, 1, SECONDS * 1000, 12345),
    "epoll_pwait": lambda: call(281, epoll.fileno(), events, 1, SECONDS * 1000, 0, 8),
    "epoll_pwait2": lambda: call(441, epoll.fileno(), events, 1, times(SECONDS), 0, 8),
    "nanosleep": lambda: call(35, times(SECONDS), 0),
    "clock_nanosleep": lambda: call(230, 1, 0, times(SECONDS), 0),
    "clock_nanosleep, monotonic": lambda: call(230, 1, 1, times(time.monotonic() + SECONDS), 0),
    "clock_nanosleep, wall": lambda: call(230, 0, 1, times(time.time() + SECONDS), 0),
    "futex": lambda: call(202, word, 128, 0, times(SECONDS)),
    "futex, monotonic": lambda: call(202, word, 137, 0, times(time.monotonic() + SECONDS), 0, -1),
    "futex, wall": lambda: call(202, word, 393, 0, times(time.time() + SECONDS), 0, -1),
    "sigtimedwait": lambda: signal.sigtimedwait([signal.SIGUSR2], SECONDS),
    "timerfd": lambda: timerfd(1, 0, SECONDS),
    "timerfd, monotonic": lambda: timerfd(1, 1, time.monotonic() + SECONDS),
    "timerfd, wall": lambda: timerfd(0, 1, time.time() + SECONDS),
    "setitimer": alarm,
    "Event.wait": lambda: threading.Event().wait(SECONDS),
}
lasted = dict.fromkeys(WAITS)
def measure(name):
    began = time.monotonic(), time.time()
    WAITS[name]()
    lasted[name] = min(time.monotonic() - began[0], time.time() - began[1])
threads = [threading.Thread(target=measure, args=[name]) for name in WAITS]
for thread in threads:
    thread.start()
for thread in threads:
    thread.join()
print(json.dumps(lasted))
"""


def run_faster(script: str, *arguments: str) -> str:
    command = [sys.executable, "-c", PRELUDE + script, *arguments]
    done = subprocess.run(command, capture_output=True, text=True, timeout=SECONDS - 5, check=False)
    assert (done.returncode, done.stderr) == (0, "")
    return done.stdout


def test_every_wait_is_shortened_and_lasts_its_time_by_the_clock_of_the_process() -> None:
    began = time.monotonic()
    lasted = json.loads(run_faster(WAITS))
    assert {name: seconds for name, seconds in lasted.items() if seconds < SECONDS - 0.001} == {}
    assert time.monotonic() - began >= SECONDS / FACTOR


REMAINING = """
def interrupt(wait):
    # An ignored signal restarts a traced wait, and a handled one ends it.
    def send():
        for number in (signal.SIGURG, signal.SIGUSR1):
            time.sleep(2)
            signal.pthread_kill(threading.main_thread().ident, number)
        while not ended.wait(2):
            signal.pthread_kill(threading.main_thread().ident, signal.SIGUSR1)
    ended, began = threading.Event(), time.monotonic()
    sender = threading.Thread(target=send)
    sender.start()
    assert wait() == -1
    lasted = time.monotonic() - began
    ended.set()
    sender.join()
    return lasted
signal.signal(signal.SIGUSR1, lambda *_: None)
LONG, found = 100_000, {}
left = times(LONG)
found["nanosleep"] = interrupt(lambda: call(35, left, left)), read(left)
left = times(LONG, unit=10**6)
found["select"] = interrupt(lambda: call(23, 0, 0, 0, 0, left)), read(left, unit=10**6)
began = time.monotonic()
signal.setitimer(signal.ITIMER_REAL, LONG)
left = signal.setitimer(signal.ITIMER_REAL, 0)[0]
found["setitimer"] = time.monotonic() - began, left
print(json.dumps(found))
"""


def test_the_remaining_time_of_an_interrupted_wait_is_in_the_time_of_the_process() -> None:
    for name, (lasted, left) in json.loads(run_faster(REMAINING)).items():
        assert 100_000 - lasted - 0.01 <= left <= 100_000, name


def test_invalid_timeouts_fail_as_they_do_at_normal_speed() -> None:
    script = """
import errno
for timeout in (struct.pack("qq", 0, 10**9), struct.pack("qq", -1, 0), 8):
    print(call(35, timeout, 0), errno.errorcode[ctypes.get_errno()])
print(call(286, 999, 1, times(0, 1), 0), errno.errorcode[ctypes.get_errno()])
"""
    assert run_faster(script).splitlines() == ["-1 EINVAL", "-1 EINVAL", "-1 EFAULT", "-1 EBADF"]


PRESERVED = r"""
#include <stdio.h>
#include <sys/epoll.h>
#include <time.h>
static const struct timespec timeout = {1, 0};
/* Make a call with known words below the red zone. Print the result, and whether anything has changed. */
static void check(long number, long a, long b, long c, long d) {
    register long r10 __asm__("r10") = d, r8 __asm__("r8") = 12345;
    long rdi = a, rsi = b, rdx = c, below;
    __asm__ volatile(
        "movq $7, -136(%%rsp); movq $9, -144(%%rsp); syscall; mov -136(%%rsp), %0; imul -144(%%rsp), %0"
        : "=&b"(below), "+a"(number), "+D"(rdi), "+S"(rsi), "+d"(rdx), "+r"(r10), "+r"(r8)
        : : "rcx", "r11", "memory");
    int is_same = rdi == a && rsi == b && rdx == c && r10 == d && r8 == 12345 && below == 63;
    printf("%ld %s\n", number, is_same ? "same" : "changed");
}
int main(void) {
    struct epoll_event event;
    check(35, (long) &timeout, 0, 0, 0);
    check(232, epoll_create1(0), (long) &event, 1, 1000);
    check(7, 0, 0, 1000, 0);
}
"""


@pytest.mark.skipif(shutil.which("gcc") is None, reason="gcc is not installed")
def test_a_call_leaves_registers_and_stack_as_they_were(tmp_path: Path) -> None:
    (tmp_path / "main.c").write_text(PRESERVED)
    subprocess.run(["gcc", "main.c", "-o", "main"], cwd=tmp_path, check=True)
    printed = run_faster("os.execv(sys.argv[1], sys.argv[1:])", str(tmp_path / "main"))
    assert printed.splitlines() == ["0 same"] * 3
