"""`--image=Dockerfile` builds what `docker build` builds."""

import os
import shutil
import subprocess
import tarfile
from contextlib import closing

import pytest

from splitbrain.harness.worlds import SetupError
from splitbrain.harness.worlds.docker import dockerignore, images
from splitbrain.harness.worlds.docker.engine import IMAGE, Engine

FILES = {
    "a.log",
    "A.LOG",
    "keep.log",
    "b1",
    "b2",
    "#x",
    "src/c.log",
    "src/main",
    "src/deep/main",
    "out/x",
    "out/y",
}
RULES = [
    ("*.log\n!keep.log", {"a.log"}),
    ("!keep.log\n**/*.log", {"a.log", "keep.log", "src/c.log"}),
    ("\ufeff#x\r\n /out/ \r\n! ./out/y\r\nb[^2]\r\n", {"out/x", "b1"}),
    ("*\n!src\nsrc/**/main", FILES - {"src/c.log"}),
    ("*/main\nb?\n\\#x\nout/**", {"src/main", "b1", "b2", "#x", "out/x", "out/y"}),
    ("src\n!src/deep", {"src/c.log", "src/main"}),
]


@pytest.fixture
def dockerfile(tmp_path):
    for name in FILES:
        (tmp_path / "context" / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / "context" / name).write_text(name)
    path = tmp_path / "context" / "Dockerfile"
    path.write_text("FROM scratch\nCOPY . /\n")
    return path


@pytest.mark.parametrize(("rules", "ignored"), RULES)
def test_ignored_files_are_left_out(rules, ignored, dockerfile):
    dockerfile.with_name(".dockerignore").write_text(rules)
    selected = set(dockerignore.list_context_files(dockerfile))
    assert FILES - selected == ignored
    assert "Dockerfile" in selected


def test_the_rules_of_one_dockerfile_replace_those_of_the_directory(dockerfile):
    dockerfile.with_name(".dockerignore").write_text("b1")
    dockerfile.with_name("Dockerfile.dockerignore").write_text("b2")
    assert FILES - set(dockerignore.list_context_files(dockerfile)) == {"b2"}


@pytest.mark.parametrize("pattern", ["[a", "!", "a\\", "[z-a]"])
def test_a_bad_pattern_is_named_with_its_line(pattern, dockerfile):
    dockerfile.with_name(".dockerignore").write_text(f"b1\n{pattern}\n")
    with pytest.raises(SetupError, match=r"\.dockerignore, line 2"):
        dockerignore.list_context_files(dockerfile)


def has_buildkit(docker):
    environment = {**os.environ, "DOCKER_BUILDKIT": "1"}
    usage = subprocess.run([docker, "build", "--help"], env=environment, capture_output=True, check=False)
    return b"--secret" in usage.stdout


@pytest.fixture
def build(request, engine, monkeypatch):
    """Builds a Dockerfile with BuildKit or without any `docker` command; returns the files' modes."""
    commands = filter(None, (shutil.which("docker", path=one) for one in os.get_exec_path()))
    path = ""
    if request.param == "buildkit":
        path = os.path.dirname(next(filter(has_buildkit, commands), "")) or pytest.skip(
            "docker has no BuildKit"
        )

    def run(dockerfile):
        with closing(Engine()) as client, monkeypatch.context() as patch:
            patch.setenv("PATH", path)
            name = images._build_dockerfile(client, dockerfile, lambda line: None)
            assert IMAGE in client.inspect_image(name)["Config"]["Labels"], (
                "`clean --machines` finds it by this"
            )
            container = client.api.create_container(name, "none")
            exported = dockerfile.parent.with_name("export.tar")
            exported.write_bytes(b"".join(client.api.export(container)))
            client.api.remove_container(container)
        with tarfile.open(exported) as tar:
            return {member.name: member.mode for member in tar}

    return run


@pytest.mark.parametrize("build", ["buildkit", "sdk"], indirect=True)
@pytest.mark.parametrize(
    ("rules", "ignored"), [RULES[0], *(pytest.param(*one, marks=pytest.mark.nightly) for one in RULES[1:])]
)
def test_the_image_lacks_the_ignored_files(rules, ignored, build, dockerfile):
    dockerfile.with_name(".dockerignore").write_text(rules)
    assert FILES - build(dockerfile).keys() == ignored


NEEDS_BUILDKIT = "FROM scratch\nCOPY --chmod=701 b1 /\n"


@pytest.mark.parametrize("build", ["buildkit"], indirect=True)
def test_buildkit_builds_what_needs_it_and_reports_a_mistake(build, dockerfile):
    dockerfile.write_text(NEEDS_BUILDKIT)
    assert build(dockerfile)["b1"] & 0o777 == 0o701
    dockerfile.write_text("FROM scratch\nCOPY absent /\n")
    with pytest.raises(SetupError, match=r"(?s)Dockerfile cannot be built.*absent"):
        build(dockerfile)


@pytest.mark.parametrize("build", ["sdk"], indirect=True)
def test_without_buildkit_the_error_has_the_remedy(build, dockerfile):
    dockerfile.write_text(NEEDS_BUILDKIT)
    with pytest.raises(SetupError, match=r"because there is no docker command.*buildx plugin"):
        build(dockerfile)
