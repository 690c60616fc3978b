"""Writes docs/reference/api.md from the docstrings: `python -m tests.docs.generate_api`.

Signatures are copied from the source, because `inspect` formats them differently in each version of Python.
"""

import ast
import inspect
import re
import sys
import textwrap
from functools import cache
from importlib import import_module
from itertools import pairwise
from pathlib import Path

import splitbrain
from splitbrain.harness.scripted.addresses import Address
from splitbrain.harness.worlds import CommandResult

PAGE = Path(__file__).parents[2] / "docs" / "reference" / "api.md"
HEAD = """# Python API

Import these names from `splitbrain`. `python -m tests.docs.generate_api` writes this page.
It mentions these other names, in modules below `splitbrain.harness`:

| module | names |
|---|---|
{modules}"""
MENTIONED = {
    "errors": ["ClientError"],
    "history.op": ["BrokenHistory"],
    "scripted.addresses": ["Address"],
    "systems": ["MembershipBounds"],
    "worlds": ["CAPABILITIES", "CommandResult", "InjectionError"],
    "worlds.resources": ["NO_LIMITS"],
    "worlds.shapes": ["Shape"],
    "worlds.skew": ["NO_SKEW", "Skew"],
}


@cache
def parse(module):
    source = inspect.getsource(sys.modules[module])
    return source.splitlines(), ast.parse(source)


def list_definitions(body):
    """Yield the name, node and docstring of each definition, including the docstrings of attributes."""
    for node, after in pairwise([*body, None]):
        if isinstance(node, ast.ClassDef | ast.FunctionDef | ast.AsyncFunctionDef):
            yield node.name, node, ast.get_docstring(node) or ""
        elif isinstance(node, ast.Assign | ast.AnnAssign):
            target = node.target if isinstance(node, ast.AnnAssign) else node.targets[0]
            text = getattr(after.value, "value", None) if isinstance(after, ast.Expr) else None
            if isinstance(target, ast.Name):
                yield target.id, node, inspect.cleandoc(text) if isinstance(text, str) else ""


def find_definition(name, value):
    """Return the source lines, node and docstring of the definition of a public object."""
    is_named = inspect.isclass(value) or inspect.isfunction(value)
    name, modules = (value.__name__, [value.__module__]) if is_named else (name, sorted(sys.modules))
    for module in modules:
        if module.startswith("splitbrain.") and vars(sys.modules[module]).get(name) is value:
            lines, tree = parse(module)
            for found, node, text in list_definitions(tree.body):
                if found == name:
                    return lines, node, text
    raise LookupError(f"{name} has no definition")


def format_signature(lines, node):
    last = node.body[0].lineno - 1 if hasattr(node, "body") else node.end_lineno
    code = " ".join(
        line.partition("  # ")[0].strip() for line in lines[node.lineno - 1 : max(last, node.lineno)]
    )
    code = code.replace(", )", ")").replace("( ", "(").replace(" )", ")").strip()
    code = re.sub(r"\((self|cls)(, )?", "(", code.removesuffix(" ...").removesuffix(":"))
    if any(ast.unparse(one).endswith("property") for one in getattr(node, "decorator_list", ())):
        return code.removeprefix("def ").replace("() ->", ":")
    return code.replace("def ", "", 1)


def format_docstring(text):
    """Fence the parts of a docstring that depend on their layout: examples, tables and labelled lists."""
    text = re.sub(r"^(.+)\n-{3,}$", r"**\1**\n", text, flags=re.M)
    for block in re.split(r"\n\n(?! )|(?<=[.:])\n\n(?= {4}\S)", text) if text else ():
        is_list = re.match(r"- |\d+\. ", block)
        has_layout = re.search(r"^ {2,}\S|\S {3,}\S", block, re.M)
        yield f"```text\n{textwrap.dedent(block)}\n```" if has_layout and not is_list else block


def describe(name, value, level="##"):
    yield f"{level} {name}"
    if inspect.ismodule(value):
        yield from format_docstring(ast.get_docstring(parse(value.__name__)[1]))
        for member in value.__all__:
            if member not in splitbrain.__all__:
                yield from describe(f"{name}.{member}", getattr(value, member), "###")
        return
    lines, node, text = find_definition(name.rpartition(".")[2], value)
    yield f"`{format_signature(lines, node)}`"
    yield from format_docstring(text)
    members = [*list_definitions(node.body if isinstance(node, ast.ClassDef) else [])]
    for member, inner, text in members:
        if not member.startswith("_") or member == "__init__":
            yield f"**`{format_signature(lines, inner)}`**"
            yield from format_docstring(text)


def format_mentioned_names():
    for module, names in MENTIONED.items():
        assert all(hasattr(import_module(f"splitbrain.harness.{module}"), name) for name in names), module
        yield f"| `{module}` | {', '.join(f'`{name}`' for name in names)} |"


def render():
    names = sorted(splitbrain.__all__, key=str.lower)
    blocks = [
        HEAD.format(modules="\n".join(format_mentioned_names())),
        ", ".join(f"[{name}](#{name.lower()})" for name in names),
        *(block for name in names for block in describe(name, getattr(splitbrain, name))),
        "## Mentioned names",
        *describe("Address", Address, "###"),
        *describe("CommandResult", CommandResult, "###"),
    ]
    return "\n\n".join(blocks) + "\n"


if __name__ == "__main__":
    PAGE.write_text(render())
