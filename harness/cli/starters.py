"""The commands that set a user up: `splitbrain init` and `splitbrain completion`."""

from __future__ import annotations

import argparse
import os
import shlex
import sys
from collections.abc import Mapping
from functools import partial
from pathlib import Path
from typing import Any, NamedTuple

from splitbrain.harness import registry
from splitbrain.harness.assembly import list_workload_names
from splitbrain.harness.cli._output import (
    CommandError,
    print_line,
    print_lines,
)
from splitbrain.harness.faults.kinds import KINDS

_EXAMPLES = Path(__file__).with_name("examples")
_DRAFT = "splitbrain.toml"
_TEST = "splitbrain test --system=store.toml --nemesis=partition"
_BASH_WRAPPER = """
_splitbrain() {
  local words=() word
  for word in "${COMP_WORDS[@]:0:COMP_CWORD}"; do [[ $word = = ]] || words+=("$word"); done
  local COMP_WORDS=("${words[@]}" "${COMP_WORDS[COMP_CWORD]#=}") COMP_CWORD=${#words[@]}
  _shtab_splitbrain
}
complete -o default -F _splitbrain splitbrain"""
"""Bash splits `--name=value` into three words, and shtab would take the `=` for the value."""


class _Route(NamedTuple):
    files: Mapping[str, str]
    """The example for each file that is written."""
    needs: str
    command: str


_SERVER = {"server.js": "server.js"}
ROUTES = {
    "compose": _Route(
        {**_SERVER, "Dockerfile": "Dockerfile", "compose.yaml": "compose.yaml", "store.toml": "compose.toml"},
        "Docker with Compose",
        _TEST,
    ),
    "command": _Route({**_SERVER, "store.toml": "command.toml"}, "Node.js 18", _TEST),
    "client": _Route({**_SERVER, "client.js": "client.js", "store.toml": "client.toml"}, "Node.js 18", _TEST),
    "pytest": _Route(
        {**_SERVER, "store.toml": "command.toml", "test_store.py": "test_store.txt"},
        "Node.js 18",
        "pytest test_store.py",
    ),
}


def add_init_command(commands: Any) -> None:
    init = commands.add_parser(
        "init",
        description=f"Read the Compose file in this directory, and write {_DRAFT} for it. With a KIND, "
        "write a small replicated store in Node.js, and the files that test it. No file is overwritten.",
    )
    init.add_argument(
        "route",
        nargs="?",
        metavar="KIND|FILE",
        help="compose: a Compose file and HTTP requests; command: a command line and HTTP requests; client: "
        "a client program; pytest: a scripted test. Or your Compose file, if it has another name or path",
    )
    init.add_argument(
        "directory",
        nargs="?",
        type=Path,
        default=Path(),
        metavar="DIRECTORY",
        help="where to write (default: here)",
    )
    init.set_defaults(run=_run_init_command)


def _describe_compose_project(directory: Path, named: str | None) -> int:
    from splitbrain.harness.cli._draft import describe_draft, draft_system_file
    from splitbrain.harness.worlds import SetupError
    from splitbrain.harness.worlds.docker.compose_file import read_project
    from splitbrain.harness.worlds.docker.compose_sources import list_default_files

    if named is not None and not os.path.isfile(named):
        raise CommandError(f"{named!r} is neither a file nor one of {', '.join(ROUTES)}")
    if named is None and not list_default_files(directory.absolute()):
        raise CommandError(f"there is no Compose file here; for an example, add one of {', '.join(ROUTES)}")
    try:
        project = read_project(os.path.abspath(named or directory), {})
        text = draft_system_file(project, directory, named)
        with (directory / _DRAFT).open("x", encoding="utf-8") as file:
            file.write(text)
    except SetupError as error:
        raise CommandError(str(error)) from error
    except FileExistsError:
        raise CommandError(f"{_DRAFT} exists; rename it to get a new one") from None
    except OSError as error:
        raise CommandError(f"{_DRAFT}: {error.strerror}") from error
    print_lines(f"Wrote {_DRAFT} for {project.files[0].name}, with these choices:\n")
    for line in describe_draft(project):
        print_line(f"    {line}")
    print_lines("\nCheck them, adapt its [operations] and [checks], and run:\n")
    print_line(f"    splitbrain hunt --system={shlex.quote(str(directory / _DRAFT))} --budget=5min")
    print_lines("\nThat needs Docker. The file's end shows how to do without it.")
    return 0


def _run_init_command(options: argparse.Namespace) -> int:
    if options.route not in ROUTES:
        return _describe_compose_project(options.directory, options.route)
    route, directory = ROUTES[options.route], options.directory
    if taken := [name for name in route.files if os.path.lexists(directory / name)]:
        raise CommandError(
            f"{directory / taken[0]} exists; name a new directory: splitbrain init {options.route} example"
            + ". For your own Compose file, run `splitbrain init` beside it" * (options.route == "compose")
        )
    try:
        directory.mkdir(parents=True, exist_ok=True)
        for name, example in route.files.items():
            (directory / name).write_bytes((_EXAMPLES / example).read_bytes())
    except OSError as error:
        raise CommandError(f"{error.filename or directory}: {error.strerror}") from error
    enter = "" if directory == Path() else f"cd {shlex.quote(str(directory))} && "
    print_lines(f"Wrote {', '.join(route.files)}. With {route.needs}, run:\n")
    print_line(f"    {enter}{route.command}")
    return 0


def add_completion_command(commands: Any, parser: argparse.ArgumentParser) -> None:
    completion = commands.add_parser(
        "completion",
        description='Print a script that completes commands and options. For bash, add `eval "$(splitbrain '
        'completion bash)"` to ~/.bashrc. For zsh, save it as `_splitbrain` in a directory of $fpath.',
    )
    completion.add_argument("shell", choices=("bash", "zsh", "tcsh"), help="the shell")
    completion.set_defaults(run=partial(_run_completion_command, parser, commands))


def _run_completion_command(
    parser: argparse.ArgumentParser, commands: Any, options: argparse.Namespace
) -> int:
    import shtab

    names = {
        "route": list(ROUTES),
        "--world": list(registry.WORLDS),
        "--system": list(registry.SYSTEMS),
        "--workload": [*list_workload_names(), "all"],
        "--nemesis": [*KINDS, "none", "all", "swarm"],
    }
    for command in commands.choices.values():
        for action in command._actions:
            flag = next(iter(action.option_strings), action.dest)
            if flag in names:
                action.choices = names[flag]
            elif action.type is Path or action.metavar in ("FILE", "STORE", "IMAGE"):
                action.complete = shtab.FILE
    sys.stdout.write(shtab.complete(parser, options.shell) + _BASH_WRAPPER * (options.shell == "bash") + "\n")
    return 0
