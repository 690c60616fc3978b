"""The processor quota and its use are found in each layout of cgroups."""

import os

import pytest

from splitbrain.harness.workers import capacity, load, quota


def make_v1(directory, microseconds):
    return {f"{directory}/cpu.cfs_quota_us": microseconds, f"{directory}/cpu.cfs_period_us": 100_000}


def make_v2(directory, microseconds, used_seconds):
    return {
        f"{directory}/cpu.max": f"{microseconds} 100000",
        f"{directory}/cpu.stat": f"usage_usec {used_seconds * 10**6}\nnr_throttled 1",
    }


SIX_SECONDS = 6 * 10**9
LIMITED = {
    "version 2 in its own namespace": ("0::/", make_v2(".", 150_000, 6)),
    "version 2 in a privileged pod": (
        "0::/pods/a:b/c",
        make_v2("pods", 800_000, 90) | make_v2("pods/a:b", 150_000, 6) | make_v2("pods/a:b/c", "max", 1),
    ),
    "equal quotas": ("0::/pod/c", make_v2("pod", 150_000, 6) | make_v2("pod/c", 150_000, 1)),
    "version 1 with joined controllers": (
        "4:cpuset:/other\n3:cpu,cpuacct:/pod/c\n0::/",
        make_v1("cpu,cpuacct/pod", 150_000)
        | make_v1("cpu,cpuacct/pod/c", -1)
        | {"cpu,cpuacct/pod/cpuacct.usage": SIX_SECONDS},
    ),
    "version 1 with separate controllers": (
        "2:cpuacct:/job\n1:cpu:/job",
        make_v1("cpu", -1) | make_v1("cpu/job", 150_000) | {"cpuacct/job/cpuacct.usage": SIX_SECONDS},
    ),
    "version 1 without accounting": (
        "2:cpuacct:/\n1:cpu:/job",
        make_v1("cpu/job", 150_000) | {"cpu/job/cpu.stat": "nr_throttled 40", "cpuacct/cpuacct.usage": 1},
    ),
    "version 1 in a container": (
        "2:cpuacct:/docker/c\n1:cpu:/docker/c",
        make_v1("cpu", 150_000) | {"cpuacct/cpuacct.usage": SIX_SECONDS},
    ),
    "below a container's cgroup": ("0::/docker/c/job", make_v2(".", "max", 9) | make_v2("job", 150_000, 6)),
}
UNLIMITED = {
    "version 1": ("1:cpu:/job", make_v1("cpu/job", -1) | make_v1("cpu/other", 50_000)),
    "version 2": ("0::/job", make_v2("job", "max", 6) | make_v2("job/child", 50_000, 6)),
    "unreadable files": ("nonsense", {"cpu.max": "", "cpu/cpu.cfs_quota_us": "x"}),
}


@pytest.fixture
def measure(tmp_path, monkeypatch):
    def measure_in(membership, files):
        for name, content in {**files, "membership": membership}.items():
            (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
            (tmp_path / name).write_text(f"{content}\n")
        return capacity.count_usable_cores(), load.sample_cpu_counters().quota_seconds

    monkeypatch.setattr(capacity, "CGROUP", tmp_path)
    monkeypatch.setattr(quota, "MEMBERSHIP", tmp_path / "membership")
    monkeypatch.setattr(os, "sched_getaffinity", lambda pid: set(range(64)), raising=False)
    return measure_in


@pytest.mark.parametrize("layout", LIMITED)
def test_the_lowest_quota_counts_with_the_use_of_its_own_cgroup(measure, layout):
    assert measure(*LIMITED[layout]) == (2, pytest.approx(4))


@pytest.mark.parametrize("layout", UNLIMITED)
def test_the_quota_of_another_cgroup_does_not_count(measure, layout):
    assert measure(*UNLIMITED[layout]) == (64, 0)
