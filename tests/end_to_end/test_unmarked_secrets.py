"""No publishable file has a secret that only a `.env`, a program's source or its randomness gives away."""

import sys

from splitbrain.harness.reading.report.embedded_run import unpack_run_files
from tests.support.commands import get_only_run, run_test

SECRETS = ("tangerine", "SrcTuple-4410w", "q7Zp2Lk9Xw4Rt8Vb1Nm6Hs3J")
APP = f"""
import os, socket, sys, time
here = os.path.dirname(__file__)
ADMIN = ("admin", "{SECRETS[1]}")
password = open(here + "/.env").read().split("=")[1].strip()
server = socket.create_server(("", 8080))
time.sleep(1.5)
sys.exit(f"fatal: login app/{{password}} refused, and so was acme_7_" + open(here + "/fetched").read())
"""
SYSTEM = f"""
command = "{sys.executable} -IS app.py"
nodes = 1
port = 8080
rate = 2
recovery = "1s"
operations.look = {{ command = "true" }}
checks.within = "1s"
checks.nothing = {{ command = "true" }}
"""


def test_a_crash_publishes_none_of_them(real_processes, tmp_path):
    files = {"app.py": APP, "s.toml": SYSTEM, ".env": f"DB_X={SECRETS[0]}\n", "fetched": SECRETS[2]}
    for name, text in files.items():
        (tmp_path / name).write_text(text)
    done = run_test(tmp_path, "--system=s.toml", "--nemesis=none", "--time-limit=3")
    run = tmp_path / get_only_run(done)["path"]
    (unpacked := tmp_path / "unpacked").mkdir()
    unpack_run_files(run / "report.html", unpacked)
    paths = [run / name for name in ("report.html", "issue.md", "test.json", "verdicts.json", "setup.json")]
    paths += [tmp_path / "store" / name for name in ("index.html", "summary.md", "junit.xml", "runs.jsonl")]
    texts = {"terminal": done["text"], **{str(one): one.read_text() for one in [*paths, *unpacked.iterdir()]}}
    assert [(name, one) for name, text in texts.items() for one in SECRETS if one in text] == []
    assert "login app/(hidden) refused" in (run / "issue.md").read_text()


def test_a_shell_script_and_short_passwords_stay_private(real_processes, tmp_path, monkeypatch):
    monkeypatch.setenv("BROKER_PASSWORD", "fig4z")
    (tmp_path / "start.sh").write_text(f"""
true login admin positional-word
{sys.executable} -IS -c 'import socket, time; s = socket.create_server(("", 8080)); time.sleep(1.5)'
echo "fatal: refused $DB_PASSWORD and $BROKER_PASSWORD"
exit 1
""")
    system = SYSTEM.replace(f"{sys.executable} -IS app.py", "sh {here}/start.sh")
    (tmp_path / "s.toml").write_text(system + 'env.DB_PASSWORD = "kiw7z"')
    done = run_test(tmp_path, "--system=s.toml", "--nemesis=none", "--time-limit=3")
    run = tmp_path / get_only_run(done)["path"]
    published = done["text"] + "".join(
        (run / name).read_text() for name in ("issue.md", "verdicts.json", "setup.json")
    )
    assert [one for one in ("positional-word", "kiw7z", "fig4z") if one in published] == []
    assert "refused (hidden) and (hidden)" in (run / "issue.md").read_text()
