"""The commands, one file each.

A file is named after its command, with `_` for a space or a dash, and has COMMANDS. `kv.py` has "kv get" and
all others of "kv"; `operator_raft.py` has those of "operator raft". Nothing else has to know of it.

Only the files of the command that was typed are loaded: an agent has no use for a client, and a client
has none for an agent.
"""

from __future__ import annotations

import importlib
import os
import pkgutil
import sys
from collections.abc import Iterable, Sequence

from splitbrain.impl.commands._base import (
    DONE,
    HELP,
    NO_SUCH_COMMAND,
    NOT_DONE,
    Command,
    HelpWanted,
    Refused,
    WrongCommand,
    complain,
    say,
)


def commands(word: str = "") -> dict[str, Command]:
    """Those that begin with this word, or all, by name."""
    stem = word.replace("-", "_")
    modules = (one.name for one in pkgutil.iter_modules(__path__) if not one.name.startswith("_"))
    found: Iterable[Command] = (
        command
        for name in modules
        if not stem or name == stem or name.startswith(f"{stem}_")
        for command in importlib.import_module(f"{__name__}.{name}").COMMANDS
    )
    return {command.name: command for command in sorted(found, key=lambda command: command.name)}


def main(arguments: Sequence[str]) -> int:
    """Run the command that is named; returns the exit code."""
    words = ["version"] if arguments in (["-v"], ["-version"], ["--version"]) else list(arguments)
    if not words or words[0] in HELP or words[0] == "help":
        (say if words else complain)(_listed(commands(), ""))
        return DONE if words else NO_SUCH_COMMAND
    known = commands(words[0])
    # The longest name: "operator" is one, and "operator raft" as well.
    for size in range(len(words), 0, -1):
        command = known.get(" ".join(words[:size]))
        if command is not None:
            return _run(command, words[size:])
    complain(f"There is no command {words[0]!r}.\n\n{_listed(commands(), '')}")
    return NO_SUCH_COMMAND


def _run(command: Command, arguments: Sequence[str]) -> int:
    flags = arguments[: arguments.index("--")] if "--" in arguments else arguments
    if command.run is None:
        usage = f"{command.usage()}\n\n{_listed(commands(command.name.partition(' ')[0]), command.name)}"
        asked = bool(HELP & set(flags))
        (say if asked else complain)(usage)
        return DONE if asked else NOT_DONE
    try:
        return command.run(command.given(arguments)) or DONE
    except HelpWanted:
        say(command.usage())
        return DONE
    except WrongCommand as error:
        complain(f"{error}\n\nSee: proconsul {command.name} -help")
        return NOT_DONE
    except Refused as error:
        complain(str(error))
        return NOT_DONE
    except BrokenPipeError:  # `proconsul kv get -recurse | head`: the reader has seen enough
        os.dup2(os.open(os.devnull, os.O_WRONLY), sys.stdout.fileno())
        return NOT_DONE
    except KeyboardInterrupt:
        return 130  # as a shell has it


def _listed(known: dict[str, Command], group: str) -> str:
    """The commands right below a group, each with a line."""
    inner = {
        name: command for name, command in known.items() if name.rpartition(" ")[0] == group and name != group
    }
    width = max(map(len, inner), default=0)
    head = (
        "Subcommands:" if group else "Usage: proconsul [--version] [--help] <command> [<args>]\n\nCommands:"
    )
    return "\n".join([head, *(f"    {name:<{width}}  {inner[name].summary}" for name in inner)])
