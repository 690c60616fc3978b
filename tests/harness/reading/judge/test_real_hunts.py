"""A night on a real program whose bug looks like a doubt, and on its correct twin."""

import json
from pathlib import Path

import pytest

from tests.support.commands import SPLITBRAIN, run

pytestmark = [pytest.mark.nightly, pytest.mark.timeout(600), pytest.mark.usefixtures("real_processes")]

SYSTEM = """
nodes = 1
port = 8000
rate = 20
recovery = "5s"
survives = ["kill", "pause"]
operations.order = { request = "POST /orders/{id}", conflict = "409 sold out" }
checks = { within = "1s", stored = { request = "GET /orders", exactly_once = "order" } }
"""
NIGHT = 'budget = "5min"\n[[hunts]]\nsystem = "shop.toml"\nbudget = "4min"\nchecklist = "only"\n'


def run_night(directory, variant):
    program = Path(__file__).with_name("stuck_shop.py")
    (directory / "shop.toml").write_text(f'command = "python3 {program} {{data}} {variant}"{SYSTEM}')
    (directory / "night.toml").write_text(NIGHT)
    done = run([*SPLITBRAIN, "night", "night.toml", "--json"], directory)
    [hunt] = json.loads(done.stdout)["hunts"]
    return done, {cell["column"]: cell for cell in hunt["checklist"]["cells"]}


def test_a_shop_that_declines_all_orders_after_a_restart_is_not_green(tmp_path):
    done, cells = run_night(tmp_path, "broken")
    assert done.returncode == 2, done.stderr
    assert (cells["crash"]["status"], cells["freeze"]["status"]) == ("no verdict", "passed")
    for name in ("index.html", "summary.md", "junit.xml"):
        assert "Never passed: kill" in (tmp_path / "store" / name).read_text()


def test_the_fixed_shop_passes_and_its_cells_say_what_the_clients_saw(tmp_path):
    done, cells = run_night(tmp_path, "fixed")
    assert done.returncode == 0, done.stderr
    assert cells["crash"]["text"].startswith("requests got errors, back in")
    assert cells["freeze"]["text"].startswith("requests hung, back in")
    assert Path(tmp_path, cells["crash"]["run"], "report.html").exists()
