"""Which of the user's files a bug report includes, and what it hides in them."""

import pytest

from splitbrain.harness.run.named_files import collect_named_files
from splitbrain.harness.support.secrecy import Secrets
from splitbrain.harness.support.secrecy.code import hide_in_code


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
    others["secrets/db.yaml"] = "x"
    for directory in ("lib", "secrets"):
        (project / directory).mkdir(parents=True)
    for name, text in {**needed, **others, "binary.sh": "\0", "large.sh": "x" * 200_000}.items():
        (project / name).write_text(text)
    (project / "link.sh").symlink_to("../out.sh")
    commands = [
        f"python3 {project}/client.py",
        f"PYTHONPATH={project}/lib APP=tasks.app queue worker --log worker.log",
        "sh {here}/bucket.sh a.pem ../out.sh link.sh binary.sh large.sh secrets/db.yaml",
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
        'password := "hunter2"',
        'PASSWORD: str = "hunter2"',
        'var password string = "hunter2"',
        'os.environ["PGPASSWORD"] = "hunter2"',
        'config.get("password", "hunter2")',
        'process.env.DB_PASSWORD || "hunter2"',
        'os.getenv("DB_PASSWORD") or "hunter2"',
        'add_argument("--password", default="hunter2")',
        'run(["psql", "--password", "hunter2"])',
        'run(["redis-cli", "-h", host, "-a", "hunter2"])',
        'client.auth("hunter2")',
        'send("AUTH", b"hunter2")',
        'source.setPassword("hunter2");',
        'getConnection(url, "me", "hunter2");',
        "/* password=hunter2 */",
    ],
)
def test_a_programs_literal_secrets_are_hidden(line):
    assert "hunter2" not in hide_in_code(line, Secrets())


def test_code_that_only_handles_secrets_stays():
    code = 'token = login(password=args.password)\nkey = r["key"]\nsend("GET", "x", f"Bearer {token}")\n'
    code += 'login("me", password)\nconnect(password=password, host="db")\n'
    code += 'def f(password: str, host="db"): ...\n'
    assert hide_in_code(code, Secrets()) == code
