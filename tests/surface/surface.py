"""Describes the public surface as text, and finds what a later version breaks of such a description.

    python tests/surface/surface.py DIRECTORY

writes `names.txt` and `interfaces.txt` for the splitbrain that is imported. Run it for a release, never to
make a test pass.

`names.txt` has a `[module]` line, then one line for each name, with the members of a class indented:

    NAME                       a constant, field or property
    name(a, b=..., *, c)       a callable; `async` in front if it is a coroutine function
    requires: a b              what a user's implementation of the protocol or abstract class must define

`interfaces.txt` has lines of `subject: word word ...`. Every word must remain, except under a subject that
ends in `requires`, where none may be added. `--flag=` takes any value, `--flag=a` takes the choice `a`, and
`args:2` accepts two positional arguments.
"""

import argparse
import ast
import contextlib
import enum
import importlib
import inspect
import io
import re
import sys
import textwrap
from pathlib import Path
from types import SimpleNamespace
from unittest import mock

Parameter = inspect.Parameter
VARIADIC = (Parameter.VAR_POSITIONAL, Parameter.VAR_KEYWORD)
POSITIONAL = (Parameter.POSITIONAL_ONLY, Parameter.POSITIONAL_OR_KEYWORD)

# None stands for every public name of the module.
MODULES = {
    "splitbrain": None,
    "splitbrain.checkers.availability": ["Availability"],
    "splitbrain.checkers.counter": ["Counter"],
    "splitbrain.checkers.evidence.operations": ["OperationsRecover"],
    "splitbrain.checkers.evidence.requirement": ["Requirement"],
    "splitbrain.checkers.linearizability.models": ["IMPOSSIBLE", "Model"],
    "splitbrain.checkers.stats": ["Stats"],
    "splitbrain.harness.generator": None,
    "splitbrain.harness.plugin": ["splitbrain_promise"],
    "splitbrain.harness.suite.run": ["PromiseTestRun"],
    "splitbrain.harness.cli": ["main"],
    "splitbrain.harness.errors": ["ClientError"],
    "splitbrain.harness.history.formats": ["read"],
    "splitbrain.harness.history.op": ["BrokenHistory"],
    "splitbrain.harness.history.writers": ["write_edn"],
    "splitbrain.harness.limits": ["LimitExceeded"],
    "splitbrain.harness.scenarios.fault_script": ["FaultScript", "ScriptStep"],
    "splitbrain.harness.campaigns.shrinking.script_runs": ["repeat_script"],
    "splitbrain.harness.scenarios.scenario": ["Fault", "PacketOrDiskFault", "Scenario", "simulate"],
    "splitbrain.harness.scenarios.script": ["Invocation"],
    "splitbrain.harness.simulation.strategies": None,
    "splitbrain.harness.systems": None,
    "splitbrain.harness.systems.lookups": ["LeaderLookup"],
    "splitbrain.harness.verdict": ["pick_most_severe_validity"],
    "splitbrain.harness.worlds": ["BaseCluster", "CAPABILITIES", "CommandResult", "InjectionError", "World"],
    "splitbrain.harness.worlds.attempts": ["exclude_from_current_attempt"],
    "splitbrain.harness.worlds.conformance": None,
    "splitbrain.harness.worlds.resources": ["NO_LIMITS"],
    "splitbrain.harness.worlds.shapes": ["Shape"],
    "splitbrain.harness.worlds.skew": ["NO_SKEW", "Skew"],
    "splitbrain.impl.__main__": ["main"],
    "splitbrain.impl.simulation.gossip.pool": ["Pool"],
}
# Users get the fixture's value from pytest, so its constructor is not public.
NOT_CALLED = {("splitbrain.harness.suite.run", "PromiseTestRun")}

# --- Python names ------------------------------------------------------------------------------------------


def describe_names():
    return "".join(describe_module(importlib.import_module(name), names) for name, names in MODULES.items())


def describe_module(module, names=None):
    lines = [f"[{module.__name__}]"]
    for name in names or getattr(module, "__all__", None) or _defined_names(module):
        value = getattr(module, name)
        lines.append(name if (module.__name__, name) in NOT_CALLED else _describe(module, name))
        if inspect.isclass(value):
            lines += [f"    {_describe(value, member)}" for member in _members(value)]
            if (required := _required_members(value)) is not None:
                lines.append(f"    requires: {' '.join(sorted(required))}".rstrip())
    return "\n".join(lines) + "\n"


def _defined_names(module):
    """Return the public functions, classes and constants of the module, without those that it imports."""
    names = []
    for node in ast.parse(inspect.getsource(module)).body:
        if isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef | ast.ClassDef):
            names.append(node.name)
        elif isinstance(node, ast.Assign | ast.AnnAssign):
            targets = node.targets if isinstance(node, ast.Assign) else [node.target]
            names += [one.id for one in targets if isinstance(one, ast.Name)]
    return [name for name in dict.fromkeys(names) if not name.startswith("_")]


def _own_bases(cls):
    return [base for base in cls.__mro__ if base.__module__.split(".")[0] == cls.__module__.split(".")[0]]


def _members(cls):
    names = set()
    for base in _own_bases(cls):
        names |= {*vars(base), *inspect.get_annotations(base)}
        if code := getattr(vars(base).get("__init__"), "__code__", None):
            with contextlib.suppress(OSError):  # a generated __init__ has no source
                names |= set(re.findall(r"\bself\.(\w+)(?:: [^=\n]+)? = ", inspect.getsource(code)))
    special = {"__call__", "__contains__", "__getitem__", "__iter__", "__len__", "__enter__", "__aenter__"}
    return sorted(name for name in names if not name.startswith("_") or name in special)


def _required_members(cls):
    """Return what an implementation must define, or None if the class is not meant to be implemented."""
    abstract = set(getattr(cls, "__abstractmethods__", ()))
    if not getattr(cls, "_is_protocol", False):
        return abstract or None
    if cls._is_runtime_protocol:  # isinstance() wants every member
        return set(_members(cls))
    return abstract | {name for name in _members(cls) if not _has_default(cls, name)}


def _has_default(protocol, name):
    value = inspect.getattr_static(protocol, name, ...)
    value = getattr(value, "fget", value)
    return not inspect.getsource(value).endswith("...\n") if inspect.isfunction(value) else value is not ...


def _signature(owner, name):
    """Return the signature that callers see, or None if the name is no function or class."""
    value = getattr(owner, name, None)
    value = getattr(value, "py_func", value)  # compiled by Numba
    if not (inspect.isfunction(value) or inspect.ismethod(value) or inspect.isclass(value)):
        return None
    if getattr(value, "_is_protocol", False):
        return None
    try:
        parameters = list(inspect.signature(value).parameters.values())
    except ValueError:
        return None
    if inspect.isclass(owner) and inspect.isfunction(inspect.getattr_static(owner, name)):
        parameters = parameters[1:]
    return inspect.Signature(
        one.replace(annotation=one.empty, default=one.empty if one.default is one.empty else ...)
        for one in parameters
    )


def _is_async(owner, name):
    return inspect.iscoroutinefunction(getattr(owner, name, None))


def _describe(owner, name):
    signature = str(_signature(owner, name) or "").replace("Ellipsis", "...")
    return f"{'async ' if _is_async(owner, name) else ''}{name}{signature}"


def broken_names(frozen, load=importlib.import_module):
    """Return one message for each line of `frozen` that the modules no longer satisfy."""
    broken = []
    for module_name, body in re.findall(r"^\[(.+)\]\n((?:[^\[].*\n)*)", frozen, re.MULTILINE):
        try:
            module = load(module_name)
        except ImportError as error:
            broken.append(f"{module_name}: {error}")
            continue
        outer = None
        for line in body.splitlines():
            if not line.startswith(" "):
                outer = _name_in(line)
                place, problem = module_name, _problem(module, line)
            elif hasattr(module, outer):
                place, problem = f"{module_name}.{outer}", _problem(getattr(module, outer), line.strip())
            else:
                continue
            if problem:
                broken.append(f"{place}: {line.strip()}: {problem}")
    return broken


def _name_in(line):
    return line.removeprefix("async ").partition("(")[0]


def _problem(owner, line):
    if line.startswith("requires:"):
        added = (_required_members(owner) or set()) - set(line.split())
        return added and f"existing implementations lack {', '.join(sorted(added))}"
    name = _name_in(line)
    if not hasattr(owner, name) and not (inspect.isclass(owner) and name in _members(owner)):
        return "removed"
    if name not in getattr(owner, "__all__", [name]):
        return "removed from __all__"
    if "(" not in line:
        became_method = inspect.isclass(owner) and inspect.isfunction(getattr(owner, name, None))
        return became_method and "became a method"
    if isinstance(getattr(owner, name, None), enum.EnumType):  # its signature is that of the Python version
        return None
    old = inspect.signature(eval(f"lambda {line[line.index('(') + 1 : -1]}: None"))
    new = _signature(owner, name)
    if new is None or _is_async(owner, name) != line.startswith("async ") or not _accepts_calls_of(new, old):
        return f"became {_describe(owner, name)}"
    return None


def _accepts_calls_of(new, old):
    """Whether every call that fits `old` fits `new`, with each argument in the same parameter."""
    before, after = list(old.parameters.values()), list(new.parameters.values())
    if {one.kind for one in before if one.kind in VARIADIC} - {one.kind for one in after}:
        return False
    for one, other in zip(before, after, strict=False):
        if one.kind is one.POSITIONAL_OR_KEYWORD and other.kind in POSITIONAL and one.name != other.name:
            return False
    named = [one for one in before if one.kind not in VARIADIC]
    try:
        for given in (named, [one for one in named if one.default is one.empty]):
            for by_position in (POSITIONAL, (Parameter.POSITIONAL_ONLY,)):
                new.bind(
                    *(None for one in given if one.kind in by_position),
                    **{one.name: None for one in given if one.kind not in by_position},
                )
    except TypeError:
        return False
    return True


# --- Command lines and routes ------------------------------------------------------------------------------


def interfaces():
    """Return the words of each subject."""
    from splitbrain import workloads
    from splitbrain.checkers import catalogue
    from splitbrain.checkers.elle.cli import main as elle
    from splitbrain.checkers.linearizability.models import MODELS
    from splitbrain.harness import plugin, registry
    from splitbrain.harness.cli import main as splitbrain
    from splitbrain.impl.features import ROUTES

    found = options_of("elle-py", _parser_behind(elle, "--help"))
    for command in re.findall(r"^    (\w[\w-]*)", _output(splitbrain, "--help"), re.MULTILINE):
        found |= options_of(f"splitbrain {command}", _parser_behind(splitbrain, command, "--help"))
    parser = argparse.ArgumentParser(add_help=False)
    group = SimpleNamespace(addoption=parser.add_argument)
    plugin.pytest_addoption(SimpleNamespace(getgroup=lambda *_: group))
    found |= options_of("pytest", parser) | _proconsul_flags()
    found |= {
        "worlds": list(registry.WORLDS),
        "systems": list(registry.SYSTEMS),
        "workloads": workloads.parse_workload_names("all"),
        "models": [*MODELS, *catalogue.NAMES],
    }
    return found | {f"route {path}": list(route.methods) for path, route in sorted(ROUTES.items())}


def _output(main, *words):
    with contextlib.redirect_stdout(io.TextIOWrapper(io.BytesIO())) as output:
        with contextlib.suppress(SystemExit):
            main(list(words))
        output.seek(0)
        return output.read()


def _parser_behind(main, *words):
    """Return the parser whose help the command prints, however the command builds it."""
    with mock.patch.object(argparse.ArgumentParser, "format_help", autospec=True, return_value="") as printed:
        _output(main, *words)
    return printed.call_args.args[0]


def options_of(command, parser):
    words, required, least, most = [], [], 0, 0
    for action in parser._actions:
        if not action.option_strings:
            least += action.nargs in (None, "+")
            most += 3 if action.nargs in ("*", "+") else 1
        for flag in action.option_strings:
            values = [f"={choice}" for choice in action.choices or [""]]
            words += [flag + value for value in ([""] if action.nargs == 0 else values)]
            words += [flag] if action.nargs == "?" else []
            required += [flag] if action.required else []
    words += [f"args:{count}" for count in range(least, min(most, 3) + 1)]
    return {command: words, f"{command} requires": required}


def _proconsul_flags(*command):
    from splitbrain.impl.__main__ import main

    text = _output(main, *command, "--help")
    found = {" ".join(["proconsul", *command]): re.findall(r"^  (-[\w-]+=?)", text, re.MULTILINE)}
    listed = re.split(r"(?:Commands|Subcommands):\n", text)[1:]
    for name in re.findall(r"^    (\S+(?: \S+)*)  ", "".join(listed), re.MULTILINE):
        found |= _proconsul_flags(*name.split())
    return found


def describe_interfaces(found):
    wrap = textwrap.TextWrapper(110, subsequent_indent="    ", break_on_hyphens=False)
    return "".join(wrap.fill(f"{subject}: {' '.join(words)}") + "\n" for subject, words in found.items())


def broken_interfaces(frozen, found):
    """Return one message for each word of `frozen` that `found` no longer satisfies."""
    broken = []
    for line in frozen.replace("\n    ", " ").splitlines():
        subject, _, text = line.partition(":")
        words = text.split()
        if subject not in found:
            broken.append(f"{subject}: removed")
        elif subject.endswith(" requires"):
            broken += [f"{subject} {word}" for word in found[subject] if word not in words]
        else:
            missing = [word for word in words if not {word, re.sub("=.*", "=", word)} & {*found[subject]}]
            broken += [f"{subject}: {word} removed" for word in missing]
    return broken


if __name__ == "__main__":
    Path(sys.argv[1], "names.txt").write_text(describe_names())
    Path(sys.argv[1], "interfaces.txt").write_text(describe_interfaces(interfaces()))
