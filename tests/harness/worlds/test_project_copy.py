"""Ordinary programs of an ordinary user behave on a node as they do outside, and change no real file."""

import json
import subprocess
import sys
from pathlib import Path

import pytest

from splitbrain.harness.worlds.netns import project_copy
from tests.support.commands import require_programs, run
from tests.support.privileges import require_root

USER, SECOND_GROUP = 4321, 4343

PROGRAMS = {
    "git mv": "git mv src lib; git commit -qm moved; git status --short -uno; git ls-files lib",
    "rotated index": "py \"os.rename('index', 'index.old'); os.mkdir('index')\"; ls index index.old",
    "SQLite with WAL": """py "import sqlite3; db = sqlite3.connect('app.db', isolation_level=None)
db.execute('pragma journal_mode=wal'); db.execute('insert into t values (2)')
print(db.execute('select * from t').fetchall())" """,
    "replaced build": """mkdir dist.new; echo new >dist.new/app.js
        py "os.rename('dist', 'dist.old'); os.rename('dist.new', 'dist')"; rm -r dist.old; cat dist/*""",
    "rotated log": "echo more >>logs/app.log; mv logs/app.log logs/app.log.1; : >logs/app.log; cat logs/*",
    "edit in place": "sed -i s/mine/edited/ settings.ini; echo more >>notes.txt; cat settings.ini notes.txt",
    "make's times": "test conf/a.conf -ot notes.txt; touch conf/a.conf; chmod 600 conf/a.conf; ls -1 conf",
    "tar": "tar cf conf.tar conf; rm -r conf; tar xf conf.tar; cat conf/a.conf",
    "hard links": "cp -al db/wal db/snapshot; py \"os.rename('db/wal', 'db/old')\"; ls -R db/[os]*",
    "git gc": "git gc -q; git checkout -qb other; git fsck; git log --format=%s",
}
FILES = "src/app.py index/segment dist/app.js logs/app.log settings.ini conf/a.conf db/wal/1 notes.txt"
PRELUDE = f'py() {{ {Path(sys.executable).resolve()} -IS -c "import os; $1"; }}\n'
SETUP = f"""
for one in {FILES}; do mkdir -p $(dirname $one); echo mine >$one; done
touch -d 2001-01-01 conf/a.conf
py "import sqlite3; sqlite3.connect('app.db').execute('create table t as select 1')"
git init -q; git config user.name me; git config user.email me@example.test
git add src; git commit -qm first
truncate -s 1G db/large
"""
ON_NODE = """
import asyncio, json, os, pathlib, sys
from splitbrain.harness.worlds.netns.cluster import Netns

async def main():
    cluster = await Netns().open(["n1"], pathlib.Path("store/nodes"))
    try:
        for script in json.loads(sys.argv[1]):
            done = await cluster.run("n1", ["sh", "-ec", f"cd {os.getcwd()}; {script}"], 60)
            print(json.dumps([done.returncode, done.stdout.decode(), done.stderr.decode()]))
    finally:
        await cluster.close()

asyncio.run(main())
"""


def describe_tree(project):
    paths = (path for path in project.rglob("*") if not path.is_relative_to(project / "store"))
    return {path: path.lstat().st_ctime_ns for path in paths}


@pytest.mark.parametrize("group", [USER, SECOND_GROUP])
def test_ten_programs_behave_as_they_do_outside(real_processes, tmp_path, group):
    require_root("creating files of another user")
    require_programs("git", "setpriv")
    project = tmp_path / "project"
    (project / "store").mkdir(parents=True)
    subprocess.run(["sh", "-ec", PRELUDE + SETUP], cwd=project, check=True)
    subprocess.run(["chown", "-R", f"{USER}:{group}", project], check=True)
    subprocess.run(["find", project, "-type", "d", "-exec", "chmod", "g+ws", "{}", "+"], check=True)
    # The user cannot pass through root's temporary directory.
    enter = f"""mount -t tmpfs -o mode=755 tmpfs /mnt; mkdir /mnt/a; mount --bind {tmp_path} /mnt/a
        chmod 755 /mnt/a; cd /mnt/a/project; export HOME=/mnt/a
        exec setpriv --reuid={USER} --regid={USER} --groups={SECOND_GROUP} "$@" """
    as_user = ["unshare", "-m", "sh", "-ec", enter, "sh"]
    scripts = [PRELUDE + script for script in PROGRAMS.values()]
    before = describe_tree(project)

    done = run([*as_user, sys.executable, "-c", ON_NODE, json.dumps(scripts)], tmp_path)

    assert done.returncode == 0, done.stderr
    assert describe_tree(project) == before
    assert not [*project.glob("store/nodes/.splitbrain-*")]
    outside = [run([*as_user, "sh", "-ec", script], tmp_path) for script in scripts]
    expected = [[0, one.stdout, one.stderr] for one in outside]
    found = [*map(json.loads, done.stdout.splitlines())]
    assert dict(zip(PROGRAMS, found, strict=True)) == dict(zip(PROGRAMS, expected, strict=True))


def test_the_limit_goes_to_the_small_directories_and_not_to_installed_packages(tmp_path, monkeypatch):
    monkeypatch.setattr(project_copy, "ENTRIES_MAX", 10)
    names = ["small/a", "large/inner/a", "env/pyvenv.cfg", "env/lib/a", "parent/shared/a", "parent/other/a"]
    for name in [*names, *(f"large/{number}" for number in range(10))]:
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / name).touch()
    plan = project_copy.plan_copies([str(tmp_path)], (), [f"{tmp_path}/parent/shared"], has_all_users=True)
    assert plan.trees == [f"{tmp_path}/{name}" for name in ("small", "large/inner", "parent/other")]
