"""A method's old name works on instances and as an override, also where it is a plain `old = new`."""

import ast
import dataclasses
import re
from importlib import import_module

import pytest

from splitbrain import ROOT, Options, Proconsul, Test
from splitbrain._compat.moved import ALIASED
from splitbrain._compat.renamed import RENAMED, get_renamed_methods
from splitbrain.checkers.isolation import Isolation
from splitbrain.checkers.transactions import Transactions
from splitbrain.harness.run.loop import Observer, run_synchronously
from splitbrain.harness.simulation import scenario
from splitbrain.harness.store.protocol_trace import ProtocolTraceSource
from splitbrain.harness.worlds.sim import Sim
from tests.support.imports import sources

ASYNCIO_METHODS = {"call_soon_threadsafe", "abort"}
"""Aliases that are no old names: asyncio has both methods."""


def load(path):
    module, _, name = path.rpartition(".")
    return getattr(import_module(f"splitbrain.{module}"), name)


def find_aliases():
    """Yield the class, the old name and the new name of each `old = new` in the source."""
    for module, file in sources().items():
        text = file.read_text()
        if not re.search(r"^    [a-z]\w* = [a-z]\w*( +#.*)?$", text, re.M):
            continue
        for cls in (node for node in ast.parse(text).body if isinstance(node, ast.ClassDef)):
            methods = {getattr(node, "name", None) for node in cls.body}
            for node in cls.body:
                match node:
                    case ast.Assign([ast.Name(old)], ast.Name(new)) if new in methods:
                        if old not in ASYNCIO_METHODS and not old.startswith("_"):
                            yield f"{module}.{cls.name}", old, new


def test_every_alias_may_be_overridden_under_either_name():
    aliases = list(find_aliases())
    assert {path for path, _, _ in aliases} == set(ALIASED)
    for path, old, new in aliases:
        base = load(path)
        for name in (old, new):
            override = (lambda self: None) if callable(getattr(base, new)) else property(lambda self: None)
            child = type(base)("Child", (base,), {name: override})
            assert getattr(child, old) is getattr(child, new) is override, (path, name)


def test_a_checker_calls_an_old_override_of_another_once():
    calls = []

    class Mine(Transactions):
        def here(self):
            calls.append("here")
            return super().here()

    Isolation(Mine("list-append")).as_in_process_checker()
    assert calls == ["here"]


def test_a_field_of_a_subclass_may_have_an_old_name():
    @dataclasses.dataclass(frozen=True, slots=True)
    class Mine(Options):
        datacenter: str = "north"

    options = Mine(("n1",), 1)
    assert (options.datacenter, options.get_datacenter_of("n1")) == ("north", "dc1")


def test_two_overrides_under_the_two_names_are_refused():
    with pytest.raises(TypeError, match="both `kv` and `open_system_client`"):
        type("Mine", (Test,), {"kv": lambda self: 1, "open_system_client": lambda self: 2})


@pytest.mark.parametrize("base", [Observer, object])
def test_a_run_calls_the_old_overrides_of_its_test_and_its_observer(base, tmp_path):
    calls = set()

    class Watcher(base):
        def phase(self, name):
            calls.add("phase")

        def event(self, event):
            calls.add("event")

    class Mine(Test):
        async def kv(self, *arguments, **keywords):
            calls.add("kv")
            return await super().kv(*arguments, **keywords)

    test = scenario.read(ROOT / "tests/harness/store/releases/d0c180e/scenario.json").test()
    fields = {one.name: getattr(test, one.name) for one in dataclasses.fields(test) if one.init}
    run_synchronously(Mine(**fields), Sim(), tmp_path, Watcher())
    assert calls == {"phase", "event", "kv"}


def test_an_adapter_may_give_its_trace_by_the_old_name():
    class Mine(Proconsul):
        def steps(self):
            return [{"at": 1}]

    assert isinstance(Mine(), ProtocolTraceSource) and Mine().list_protocol_events() == [{"at": 1}]


def test_no_attribute_of_an_instance_hides_an_old_name():
    old_names = {old for names in RENAMED.values() for old in names}
    assigned = re.compile(rf"self\.({'|'.join(old_names)})(?::[^=\n]+)? = ")
    hidden = []
    for module, file in sources().items():
        for name, body in re.findall(r"^class (\w+)(\(.*\n(?:[ )].*\n|\n)*)", file.read_text(), re.M):
            for old in assigned.findall(body):
                cls = load(f"{module}.{name}")
                if old in get_renamed_methods(cls) and callable(getattr(cls, old, None)):
                    hidden.append(f"{module}.{name}.{old}")
    assert hidden == []


def test_proconsul_leaves_public_attributes_to_its_subclasses():
    system = Proconsul()
    assert system.files("log") == ("log-*",)
    assert [name for name in vars(system) if not name.startswith("_")] == []


@pytest.mark.parametrize("extra", [{"a": "b"}, None])
def test_the_fifth_argument_of_options_may_be_the_settings(extra):
    assert Options(("n1",), 1, "consistent", None, extra) == Options(("n1",), 1, extra=extra)
