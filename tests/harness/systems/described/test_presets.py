"""The keys that describe a dependency: `preset`, `third_party` and `stop_signal`."""

from pathlib import Path

import pytest

from splitbrain.harness.systems import Options
from splitbrain.harness.systems.declared import list_third_party_nodes
from splitbrain.harness.systems.described.file import InvalidSystemFile
from splitbrain.harness.systems.described.system import DescribedSystem, create_system_from_file
from splitbrain.harness.systems.options import Roles

API = 'requests_to = "api"\nport = 80\n[service.api]\ncommand = "sleep 9"\n'


def load(directory: Path, text: str) -> DescribedSystem:
    (directory / "app.toml").write_text(text)
    return create_system_from_file(str(directory / "app.toml"))


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        (API + '[service.db]\ncommand = "sleep 9"\nreplicas = 2\nthird_party = true', ("db-1", "db-2")),
        (API + '[service.db]\ncommand = "sleep 9"\nreplicas = 2', ()),
        ('compose = "compose.yaml"\n[service.db]\nthird_party = true', ("db-1", "db-2")),
        ('manifests = "k8s"\n[service.db]\nthird_party = true', ("db-1", "db-2")),
        ('command = "sleep 9"\nthird_party = true', ("api", "db-1", "db-2")),
    ],
)
def test_the_adapter_lists_the_replicas_of_third_party_services(tmp_path, text, expected):
    options = Options(("api", "db-1", "db-2"), 3, roles=Roles({"api": ("api",), "db": ("db-1", "db-2")}))
    assert list_third_party_nodes(load(tmp_path, text), options) == expected
    assert list_third_party_nodes(object(), options) == ()


def test_third_party_belongs_to_one_service(tmp_path):
    with pytest.raises(InvalidSystemFile, match=r"third_party: .* move it into a service's table"):
        load(tmp_path, "third_party = true\n" + API)
