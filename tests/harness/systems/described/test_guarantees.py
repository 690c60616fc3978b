"""The keys of a system file that say what the system is built for."""

import re

import pytest

from splitbrain.harness import assembly
from splitbrain.harness.systems import Options, declared
from splitbrain.harness.systems.described.reading import InvalidSystemFile
from splitbrain.harness.systems.described.roles import assign_roles
from splitbrain.harness.systems.described.system import create_system_from_file

SERVICES = """
requests_to = "api"
[service.api]
command = "true"
replicas = 2
[service.stub]
command = "true"
"""


def load(directory, text):
    (directory / "shop.toml").write_text(text)
    return create_system_from_file(str(directory / "shop.toml"))


@pytest.mark.parametrize(
    ("top", "api"), [("", {}), ('survives = ["kill"]', {"api-1": ("kill",), "api-2": ("kill",)})]
)
def test_the_list_of_a_service_takes_the_place_of_that_of_the_system(tmp_path, top, api):
    system = load(tmp_path, f'{top}\n{SERVICES}survives = ["request"]')
    nodes = tuple(system.description.node_names)
    options = Options(nodes, 3, roles=assign_roles(system.description, nodes, None, None))
    assert assembly.add_survived_faults(system, options).roles.survives == {**api, "stub": ("request",)}


@pytest.mark.parametrize(
    ("text", "error"),
    [
        ('survives = ["crash"]', "survives: 'crash' is no kind of fault"),
        ('survives = "kill"', "survives: expected `list`"),
        (
            f'{SERVICES}survives = ["requests"]',
            "service.stub.survives: 'requests' is no kind of fault; did you",
        ),
    ],
)
def test_mistakes(tmp_path, text, error):
    with pytest.raises(InvalidSystemFile, match=re.escape(error)):
        load(tmp_path, text)


@pytest.mark.parametrize(
    ("text", "bound"),
    [
        ("", "90 s, the longest wait without `recovery`"),
        ('recovery = "20s"', "20 s, the value of `recovery`"),
    ],
)
def test_a_default_is_marked_as_one(tmp_path, text, bound):
    duty = declared.describe_recovery_duty(load(tmp_path, text), Options(("n1",), 1), None)
    assert duty == f"shop must recover within {bound}"


def test_the_duty_after_a_longer_wait_names_that_wait(tmp_path):
    duty = declared.describe_recovery_duty(load(tmp_path, ""), Options(("n1",), 1), None, 120)
    assert duty == "shop must recover within 120 s, the longest wait without `recovery`"


def test_an_exemption_says_that_it_does_not_cover_recovery(tmp_path):
    system, options = load(tmp_path, 'promises.ids.unless = "crash"'), Options(("n1",), 1)
    promise = system.promises(options)["ids"]
    assert str(promise).endswith(
        "Earlier writes may be lost in a crash of a node. The system must still recover."
    )
    assert "the default of `promises.ids.model`" in str(promise)
    assert "`survives`" in declared.describe_recovery_duty(system, options, promise)


@pytest.mark.parametrize(
    ("promise", "others"), [("{}", []), ('{ unless = "power cut" }', ["a power cut of api-1 or api-2"])]
)
def test_the_exemption_of_a_service_replaces_that_of_the_promise(tmp_path, promise, others):
    system = load(tmp_path, f'promises.ids = {promise}{SERVICES}unless = "crash"\nloses = "2s"')
    nodes = ("api-1", "api-2", "stub")
    options = Options(nodes, 3, roles=assign_roles(system.description, nodes, None, None))
    exemptions = system.promises(options)["ids"].unless
    assert [*map(str, exemptions)] == ["a crash of stub, for the writes of the last 2 s", *others]


@pytest.mark.parametrize(
    ("keys", "wrong"),
    [('loses = "1s"', "loses"), ('unless = ["kill"]', "unless"), ('unless = "crash"\nloses = []', "loses")],
)
def test_a_wrong_exemption_of_a_service_is_located(tmp_path, keys, wrong):
    with pytest.raises(InvalidSystemFile, match=rf"service\.stub\.{wrong}"):
        load(tmp_path, SERVICES + keys)
