"""Whole runs of a system file that has every role, in each form of action."""

import sys

import pytest

from tests.support.commands import ROOT, get_only_run, run_test
from tests.support.roles import FORMS, PROGRAM, find_files_with_token, write_roles

pytestmark = [pytest.mark.usefixtures("real_processes"), pytest.mark.nightly]


@pytest.mark.parametrize("form", FORMS)
def test_every_role_takes_every_form(tmp_path, form):
    program = f"{sys.executable} -S {ROOT}/{PROGRAM}"
    (tmp_path / "common").mkdir()
    (tmp_path / "common/members").write_text("n1 n2 n3")
    (tmp_path / "s.toml").write_text(
        f'command = "{program} serve {{node}} {{here}}/common/members"\n'
        + write_roles(form, program, has_members=True)
    )
    options = ("--nemesis=kill:leader,maintenance,membership", "--time-limit=8", "--interval=1", "--rate=4")
    document = run_test(tmp_path, "--system=s.toml", *options, "--seed=1", "--share=./common")
    assert get_only_run(document)["outcome"] == "valid", document["text"]
    assert find_files_with_token(tmp_path / "store") == []


def test_a_login_that_ends_with_a_restart_is_not_blamed_on_the_system(tmp_path):
    (tmp_path / "app.py").write_text((ROOT / PROGRAM).read_text().replace('"-alice"', "os.urandom(6).hex()"))
    (tmp_path / "s.toml").write_text(
        f'command = "{sys.executable} -S app.py serve {{node}} {{data}}/members"\n'
        + 'nodes = 1\nrecovery = "3s"\n'
        + write_roles("request", "")
    )
    document = run_test(
        tmp_path, "--system=s.toml", "--nemesis=kill", "--time-limit=2", "--interval=1", "--rate=5"
    )
    assert get_only_run(document)["outcome"] == "unknown", document["text"]
    assert "add login = true" in document["text"]
