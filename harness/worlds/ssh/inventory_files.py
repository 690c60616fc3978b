"""Parsers of Ansible's inventory files: INI, YAML, and the directories group_vars and host_vars."""

from __future__ import annotations

import ast
import json
import os
import re
import shlex
import warnings
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import yaml

from splitbrain.harness.worlds import SetupError
from splitbrain.harness.worlds.ssh.host_files import (
    NESTING_MAX,
    check_line_length,
    quote_for_error,
    read_text,
)
from splitbrain.harness.worlds.ssh.inventory import AnsibleVariable, Inventory, Variables

OPTIONS = ("address", "python", "host", "port", "user", "key", "known_hosts", "jump")
"""splitbrain's own options on a host's line."""
EXPORT = "ansible-inventory -i INVENTORY --list --yaml > hosts.yml"
ENCRYPTED = object()
"""The value of a `!vault` variable."""

_YAML_SUFFIXES = ("", ".yml", ".yaml", ".json")
_IGNORED_SUFFIXES = (
    "~",
    ".orig",
    ".cfg",
    ".retry",
    ".bak",
    ".swp",
    ".pyc",
    ".pyo",
    ".rpm",
    ".md",
    ".txt",
    ".rst",
)
_SECTION = re.compile(r"\[([^\s:\]]+)(?::(\w+))?\]\s*(?:[#;].*)?")
_BEFORE_SEMICOLON = re.compile(r"""(?:\\.|"(?:\\.|[^"\\])*"|'[^']*'|[^"'\\])*?\s(?=;)""")
"""A host's line up to a semicolon that starts a word. Inside a word, Ansible takes one for text."""
_YAML_START = re.compile(
    r"""---|%YAML|\{|- |(?:[^\s:=]+|"[^"]*"|'[^']*')[ \t]*:(?:\s|$)|\w[\w .-]*:(?:\s+[#&{].*)?$"""
)
_YAML_NODES_MAX = 50_000
_YAML_NESTING_MAX = 64
_ITEMS_MAX = 100_000
"""The limit on host entries and YAML keys. Ranges and aliases let a small file repeat them exponentially
often."""


def parse(inventory: Inventory, path: Path, text: str) -> None:
    """Add an INI or YAML file to the inventory. Raises SetupError."""
    if text.startswith("#!") and (os.access(path, os.X_OK) or path.suffix in (".py", ".sh", ".rb")):
        raise SetupError(f"{path}: a dynamic inventory is not run. Export it: {EXPORT}")
    if path.suffix == ".toml":
        raise SetupError(f"{path}: an inventory in TOML is not read. Export it: {EXPORT}")
    _reject_vault_encrypted_file(path, text)
    if is_yaml(text):
        _parse_yaml(inventory, path, text)
    else:
        _parse_ini(inventory, path, text)


def is_yaml(text: str) -> bool:
    """Return whether an inventory file is YAML, judging by its first line that is not blank or a comment."""
    lines = (line.strip() for line in text.split("\n"))
    return bool(_YAML_START.match(next((line for line in lines if line and line[0] not in "#;"), "")))


def list_inventory_files(directory: Path) -> Iterator[Path]:
    """Yield the files of an inventory directory, in the order in which Ansible reads them."""
    for path in _list_files_recursively(directory):
        if not any(part.endswith(_IGNORED_SUFFIXES) for part in path.relative_to(directory).parts):
            yield path


def load_variables(directory: Path, name: str, notes: list[str]) -> Variables:
    """Read the Ansible variables of the group or host `name` from a group_vars or host_vars directory.

    Warnings for the user are appended to `notes`.
    """
    paths = (directory / f"{name}{suffix}" for suffix in _YAML_SUFFIXES)
    path = next(filter(os.path.exists, paths), None)
    if path is None or path.parent != directory or name == "..":
        return {}
    variables: Variables = {}
    for file in _list_files_recursively(path) if path.is_dir() else [path]:
        is_set_aside = any(parent.suffix for parent in file.relative_to(path).parents)  # old.bak/main.yml
        if file == path or (file.suffix in _YAML_SUFFIXES and not is_set_aside):
            text = read_text(file)
            _reject_vault_encrypted_file(file, text)
            variables |= _to_variables(_load_yaml(file, text, notes), str(file))
    return variables


def _list_files_recursively(directory: Path, depth: int = 0) -> Iterator[Path]:
    if depth > NESTING_MAX:
        raise SetupError(f"{directory}: directories are nested over {NESTING_MAX} deep")
    for path in sorted(directory.iterdir()):
        if path.name.startswith(".") or path.name.endswith("~"):
            continue
        if path.is_file():
            yield path
        elif path.is_dir() and path.name not in ("group_vars", "host_vars", "vars_plugins"):
            yield from _list_files_recursively(path, depth + 1)


def _reject_vault_encrypted_file(path: Path, text: str) -> None:
    if text.startswith("$ANSIBLE_VAULT"):
        raise SetupError(
            f"{path}: it is encrypted, and may set a host's address. Export the inventory to another "
            f"directory, with --ask-vault-pass: {EXPORT}"
        )


# --- INI


def _parse_ini(inventory: Inventory, path: Path, text: str) -> None:
    group, kind, entries = "ungrouped", "hosts", 0
    declared = set(inventory.groups)
    referenced: dict[str, str] = {}
    is_plain = not re.search(r"^[ \t]*\[[^\n]*\](?!:)|ansible_", text, re.MULTILINE) and not any(
        os.path.isdir(path.parent / name) for name in ("group_vars", "host_vars")
    )
    for number, line in enumerate(map(str.strip, text.split("\n")), 1):
        where = f"{path}:{number}"
        if not line or line[0] in "#;":
            continue
        check_line_length(line, where)
        if section := _SECTION.fullmatch(line):
            group, kind = section[1], section[2] or "hosts"
            if kind not in ("hosts", "children", "vars"):
                raise SetupError(f"{where}: a section is [group], [group:children] or [group:vars]")
            inventory.add_group(group)
            if kind == "vars":
                referenced.setdefault(group, where)
            else:
                declared.add(group)
        elif line.startswith("[") and line.endswith("]"):
            raise SetupError(
                f"{where}: {quote_for_error(line)} is not a section: a group's name has no spaces"
            )
        elif kind == "vars":
            name, equals, value = line.partition("=")
            if not equals:
                raise SetupError(f"{where}: expected name=value, found {quote_for_error(line)}")
            inventory.groups[group].variables[name.strip()] = AnsibleVariable(
                _parse_ini_value(value.strip()), where
            )
        elif kind == "children":
            child = re.split("[#;]", line)[0].strip()
            inventory.add_group(child).parents.add(group)
            referenced.setdefault(child, where)
        else:
            entries += _parse_host_line(inventory, line, group, where, is_plain=is_plain)
            if entries > _ITEMS_MAX:
                raise SetupError(f"{where}: more host entries than the limit of {_ITEMS_MAX:,}")
    for name, where in referenced.items():
        if name not in declared:
            raise SetupError(
                f"{where}: the group {quote_for_error(name)} is not defined: add a section with its hosts"
            )


def _parse_host_line(inventory: Inventory, line: str, group: str, location: str, *, is_plain: bool) -> int:
    """Parse one host line of an INI inventory, add its hosts to `group`, and return their number.

    `is_plain` means that the file is a simple list of hosts, without Ansible syntax. In such a file, an
    unknown option or a repeated host raises SetupError.
    """
    before_comment = _BEFORE_SEMICOLON.match(line)
    lexer = shlex.shlex(before_comment[0] if before_comment else line, posix=True)
    lexer.whitespace_split = True
    lexer.whitespace += "\xa0"  # pasted from a web page
    lexer.commenters = "#;" if is_plain else "#"
    variables: Variables = {}
    try:
        pattern = lexer.get_token() or ""
        for word in lexer:
            name, equals, value = word.partition("=")
            if not equals:
                raise SetupError(
                    f"{location}: expected name=value, found {quote_for_error(word)}: write one host per line"
                )
            if is_plain and name not in (*OPTIONS, "splitbrain_address"):
                raise SetupError(
                    f"{location}: {quote_for_error(word)} is none of {'=, '.join(OPTIONS)}=. If it is "
                    "a variable for Ansible, start the file with the line [all]"
                )
            variables[name] = AnsibleVariable(value if name in OPTIONS else _parse_ini_value(value), location)
    except ValueError as error:
        raise SetupError(f"{location}: a quotation is not closed") from error
    if "=" in pattern:
        raise SetupError(f"{location}: the line starts with a variable: move it to a section [all:vars]")
    entries = list(inventory.add_hosts(pattern, group, location))
    if is_plain and any(entry.where != location for entry in entries):
        raise SetupError(f"{location}: {quote_for_error(pattern)[1:-1]} is there twice")
    if not is_plain and (options := [f"{one}=" for one in ("host", "port", "user") if one in variables]):
        inventory.notes.append(
            f"unlike Ansible, splitbrain uses {' and '.join(options)} for SSH if no ansible_ variable is set"
        )
    for entry in entries:
        for name, variable in variables.items():
            (entry.options if name in OPTIONS else entry.variables)[name] = variable
    return len(entries)


def _parse_ini_value(text: str) -> object:
    """Interpret an INI value as Ansible does: as a Python literal if it is one, else as a string."""
    try:
        with warnings.catch_warnings(action="ignore"):
            value = ast.literal_eval(text)
    except (ValueError, SyntaxError, TypeError, MemoryError, RecursionError, OverflowError):
        return text
    return text if isinstance(value, int) and value.bit_length() > 64 else value


# --- YAML


class _AnsibleYamlLoader(yaml.SafeLoader):  # type: ignore[misc]
    """A safe YAML loader that understands Ansible's tags.

    It records duplicate keys, and rejects documents that are too large or too deeply nested.
    """

    def __init__(self, text: str) -> None:
        super().__init__(text)
        self.duplicates: list[tuple[int, str]] = []
        self._keys = self._nodes = 0

    def fetch_flow_collection_start(self, token: Any) -> None:
        if self.flow_level == _YAML_NESTING_MAX:  # the scanner takes quadratic time in the depth
            raise RecursionError
        super().fetch_flow_collection_start(token)

    def scan_to_next_token(self) -> None:
        """Skip whitespace, including tabs outside of indentation. Ansible's parser, libyaml, accepts those
        too."""
        super().scan_to_next_token()
        while self.peek() == "\t" and (self.flow_level or not self.allow_simple_key):
            self.forward()
            super().scan_to_next_token()

    def compose_node(self, parent: Any, index: Any) -> Any:
        self._nodes += 1
        if self._nodes > _YAML_NODES_MAX:
            raise ValueError(f"more keys and values than the limit of {_YAML_NODES_MAX:,}")
        return super().compose_node(parent, index)

    def compose_mapping_node(self, anchor: str | None) -> Any:
        node, seen = super().compose_mapping_node(anchor), set()
        for key, _ in node.value:
            if isinstance(key.value, str):
                if key.value in seen:
                    self.duplicates.append((key.start_mark.line + 1, key.value))
                seen.add(key.value)
        return node

    def flatten_mapping(self, node: Any) -> None:
        super().flatten_mapping(node)
        self._keys += len(node.value)
        if self._keys > _ITEMS_MAX:
            raise ValueError(f"more keys than the limit of {_ITEMS_MAX:,}")

    def construct_integer(self, node: Any) -> object:
        return node.value if len(node.value) > 20 else self.construct_yaml_int(node)


_AnsibleYamlLoader.add_constructor("!vault", lambda loader, node: ENCRYPTED)
_AnsibleYamlLoader.add_constructor("!vault-encrypted", lambda loader, node: ENCRYPTED)
_AnsibleYamlLoader.add_constructor("!unsafe", lambda loader, node: node.value)
_AnsibleYamlLoader.add_constructor("tag:yaml.org,2002:int", _AnsibleYamlLoader.construct_integer)


def _load_yaml(path: Path, text: str, notes: list[str]) -> object:
    try:
        if "\t" in text and text.lstrip().startswith("{"):  # JSON may be indented with tabs, YAML may not
            return json.loads(text)
        loader = _AnsibleYamlLoader(text.encode(errors="replace").decode())
        document = loader.get_single_data()
    except RecursionError as error:
        raise SetupError(f"{path}: it is nested too deeply") from error
    except yaml.MarkedYAMLError as error:
        line = f":{error.problem_mark.line + 1}" if error.problem_mark else ""
        raise SetupError(f"{path}{line}: invalid YAML: {str(error.problem)[:200]}") from error
    # PyYAML's constructors raise built-in errors for a scalar that does not fit its tag.
    except (yaml.YAMLError, ValueError, LookupError, AttributeError, TypeError, OverflowError) as error:
        raise SetupError(f"{path}: invalid YAML: {str(error).partition(chr(10))[0][:200]}") from error
    notes += [
        f"{path}:{line}: {quote_for_error(key)} replaces an earlier key" for line, key in loader.duplicates
    ]
    return document


def _parse_yaml(inventory: Inventory, path: Path, text: str) -> None:
    document = _load_yaml(path, text, inventory.notes)
    if not isinstance(document, dict):
        raise SetupError(f"{path}: an inventory in YAML is a mapping of groups, such as all: hosts: db1:")
    if document.get("plugin") or "_meta" in document:
        raise SetupError(f"{path}: a dynamic inventory is not read. Export it: {EXPORT}")
    items = 0
    left: list[tuple[object, object, str | None]] = [(*item, None) for item in reversed(document.items())]
    while left:
        name, content, parent = left.pop()
        if not isinstance(name, str):
            raise SetupError(f"{path}: a group's name is {quote_for_error(name)}: put it in quotes")
        where = f"{path}: group {quote_for_error(name)}"
        group = inventory.add_group(name)
        group.parents |= {parent} if parent is not None else set()
        sections = _to_mapping(content, where)
        for key in [key for key in sections if key not in ("vars", "hosts", "children")]:
            inventory.notes.append(
                f"{where}: {quote_for_error(key)} is ignored: it is not hosts, children or vars"
            )
        variables = _to_variables(sections.get("vars"), where)
        group.variables |= variables
        for pattern, values in _parse_group_members(sections.get("hosts"), f"{where}: hosts").items():
            if not isinstance(pattern, str):
                raise SetupError(f"{where}: a host's name is {quote_for_error(pattern)}: put it in quotes")
            place = f"{path}: host {quote_for_error(pattern)}"
            own = _to_variables(values, place)
            for entry in inventory.add_hosts(pattern, name, place):
                entry.variables |= own
                if (items := items + 1 + len(own)) > _ITEMS_MAX:
                    raise SetupError(f"{where}: more entries than the limit of {_ITEMS_MAX:,}")
        children = _parse_group_members(sections.get("children"), f"{where}: children")
        left += [(*item, name) for item in reversed(children.items())]
        if (items := items + 1 + len(children) + len(sections) + len(variables)) > _ITEMS_MAX:
            raise SetupError(f"{where}: it contains itself, or more entries than the limit of {_ITEMS_MAX:,}")


def _to_mapping(value: object, location: str) -> dict[object, object]:
    if value is not None and not isinstance(value, dict):
        raise SetupError(f"{location}: expected lines of the form `name:`, found {quote_for_error(value)}")
    return value or {}


def _parse_group_members(value: object, location: str) -> dict[object, object]:
    """Convert the value of a `hosts:` or `children:` key to a mapping by name.

    As in Ansible, a bare string is accepted: "db1" becomes `{"db1": None}`.
    """
    return {value: None} if isinstance(value, str) else _to_mapping(value, location)


def _to_variables(value: object, location: str) -> Variables:
    items = _to_mapping(value, location).items()
    return {name: AnsibleVariable(one, location) for name, one in items if isinstance(name, str)}
