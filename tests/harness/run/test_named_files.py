"""Which of the user's files a bug report includes, and what it hides in them."""

import pytest

from splitbrain.harness.run.named_files import collect_named_files
from splitbrain.harness.secrecy import Secrets
from splitbrain.harness.secrecy.code import hide_in_code


def test_only_the_files_that_the_commands_need_are_collected(tmp_path):
    needed = {
        "client.py": 'from helper import send  # see deploy.py\nsend("jobs.record", open("users.json"))',
        "helper.py": "def send(): ...",
        "jobs.py": "def record(): ...",
        "lib/tasks.py": "app = 1",
        "bucket.sh": '# unlike deploy.py\npsql -f "$(dirname "$0")/schema.sql"; . ./.env.sh',
        "schema.sql": "create table t",
    }
    others = dict.fromkeys(("deploy.py", "worker.py", "users.json", ".env.sh", "a.pem", "../out.sh"), "x")
    project = tmp_path / "my project"
    (project / "lib").mkdir(parents=True)
    for name, text in {**needed, **others, "binary.sh": "\0", "large.sh": "x" * 200_000}.items():
        (project / name).write_text(text)
    (project / "link.sh").symlink_to("../out.sh")
    commands = [
        f"python3 {project}/client.py",
        f"PYTHONPATH={project}/lib APP=tasks.app queue worker --log worker.log",
        "sh {here}/bucket.sh a.pem ../out.sh link.sh binary.sh large.sh",
    ]
    assert collect_named_files(project, commands) == needed


@pytest.mark.parametrize(
    "line",
    [
        'connect(password="hunter2")',
        'connect("host=db password=hunter2")',
        'connect("password=hunter2")',
        'connect("amqp://me:hunter2@mq")',
        'get(auth=("me", "hunter2"))',
        'get({"Authorization": "Bearer hunter2hunter2"})',
        'os.getenv("API_TOKEN", "hunter2")',
        "const API_KEY = 'hunter2';",
        'token = "hunter2"',
        "# it's password=hunter2",
    ],
)
def test_a_programs_literal_secrets_are_hidden(line):
    assert "hunter2" not in hide_in_code(line, Secrets())


def test_code_that_only_handles_secrets_stays():
    code = 'token = login(password=args.password)\nkey = r["key"]\nsend("GET", "x", f"Bearer {token}")\n'
    assert hide_in_code(code, Secrets()) == code
