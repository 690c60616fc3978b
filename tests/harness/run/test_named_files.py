"""Which of the user's files a bug report includes."""

from splitbrain.harness.run.named_files import collect_named_files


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
