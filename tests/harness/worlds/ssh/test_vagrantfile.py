"""The Vagrantfile makes the machines that it promises, with whatever of Vagrant this machine has."""

from __future__ import annotations

import json
import os
import re
import shutil
import subprocess
from pathlib import Path
from typing import Any

import pytest

VAGRANTFILE = Path(__file__).parents[4] / "Vagrantfile"

RECORDED = r"""
require "json"

# Takes whatever is set or called, and remembers it by the path that led there.
class Recorder < BasicObject
  def initialize(path, said) = (@path, @said = path, said)

  def method_missing(name, *arguments, **settings, &block)
    path = [*@path, name.to_s.delete_suffix("="), *arguments.grep(::String).first(block ? 1 : 0)]
    @said << [path.join("."), *arguments, settings] unless arguments.empty? && settings.empty?
    inner = ::Recorder.new(path, @said)
    block&.call(inner)
    inner
  end

  def respond_to_missing?(*) = true
end

module Vagrant
  def self.configure(version)
    said = []
    yield Recorder.new([], said)
    puts JSON.generate(said)
  end
end

load ARGV[0]
"""


def test_its_head_explains_every_setting_with_its_default() -> None:
    text = VAGRANTFILE.read_text()
    head = text.partition("\n\n")[0]
    explained = dict(re.findall(r"(SPLITBRAIN_\w+) \(([^,)]+)", head))
    assert explained == dict(re.findall(r'"(SPLITBRAIN_\w+)", "([^"]+)"', text))
    assert len(explained) == 3


def machines(**environment: str) -> dict[str, Any]:
    """What the file tells Vagrant to make: the last word on each setting."""
    if shutil.which("ruby") is None:
        pytest.skip("there is no ruby to read it: sudo apt-get install ruby")
    done = subprocess.run(
        ["ruby", "-e", RECORDED, str(VAGRANTFILE)],
        env={**os.environ, **environment},
        capture_output=True,
        text=True,
        check=False,
    )
    assert done.returncode == 0, done.stderr
    return {path: values for path, *values in json.loads(done.stdout)}


def test_there_are_five_which_reach_each_other() -> None:
    made = machines()
    networks = {path: values for path, values in made.items() if path.endswith("network")}
    assert networks == {
        f"vm.define.n{i}.vm.network": ["private_network", {"ip": f"192.168.56.{10 + i}"}] for i in range(1, 6)
    }


def test_number_size_and_box_are_told_by_the_environment() -> None:
    made = machines(SPLITBRAIN_NODES="3", SPLITBRAIN_MEMORY="2048", SPLITBRAIN_BOX="debian/trixie64")
    assert [path for path in made if path.endswith("hostname")] == [
        f"vm.define.n{i}.vm.hostname" for i in range(1, 4)
    ]
    assert made["vm.box"][0] == "debian/trixie64"
    for provider in ("libvirt", "virtualbox"):
        assert made[f"vm.provider.{provider}.memory"][0] == 2048


def test_vagrant_takes_it(tmp_path: Path) -> None:
    if shutil.which("vagrant") is None:
        pytest.skip("there is no vagrant: sudo apt-get install vagrant-libvirt")
    folders = {"VAGRANT_HOME": str(tmp_path / "home"), "VAGRANT_DOTFILE_PATH": str(tmp_path / "state")}
    done = subprocess.run(
        ["vagrant", "validate"],
        cwd=VAGRANTFILE.parent,
        env={**os.environ, **folders, "VAGRANT_DEFAULT_PROVIDER": "libvirt"},
        capture_output=True,
        text=True,
        check=False,
    )
    if "provider 'libvirt' could not be found" in done.stderr:
        pytest.skip("Vagrant knows no libvirt: sudo apt-get install vagrant-libvirt")
    assert done.returncode == 0, done.stdout + done.stderr
