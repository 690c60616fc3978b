"""What goes to hosts: all that is needed there, and again when it has changed."""

from __future__ import annotations

import io
import platform
import sys
import tarfile
from collections.abc import Callable, Iterator
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from splitbrain import Proconsul
from splitbrain.harness.worlds import ClientError, SetupError
from splitbrain.harness.worlds.real import packages
from splitbrain.harness.worlds.ssh import upload
from splitbrain.harness.worlds.ssh.cluster import SshCluster
from tests.harness.worlds.ssh.clients import Needy

ROUTES = Path("/proc/net/route")
KIND = {
    "python": list(sys.version_info[:2]),
    "implementation": sys.implementation.cache_tag,
    "machine": platform.machine(),
    "libc": platform.libc_ver(),
}
"""Of a host like this machine."""


@pytest.fixture
def library(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Path]:
    """A folder on Python's path."""
    folder = tmp_path / "library"
    folder.mkdir()
    monkeypatch.syspath_prepend(str(folder))
    packages._map_import_names_to_distributions.cache_clear()
    yield folder
    packages._map_import_names_to_distributions.cache_clear()


def install(library: Path, name: str, *files: str) -> None:
    """A distribution of these files, as pip leaves it."""
    info = library / f"{name}-0.1.dist-info"
    info.mkdir()
    (info / "METADATA").write_text(f"Metadata-Version: 2.1\nName: {name}\nVersion: 0.1\n")
    (info / "top_level.txt").write_text(f"{name}\n")
    (info / "RECORD").write_text("".join(f"{path},,\n" for path in files))


def names_in(folder: upload.DirectoryToUpload | None) -> list[str]:
    assert folder is not None
    with tarfile.open(fileobj=io.BytesIO(folder.build_archive())) as tar:
        return tar.getnames()


def test_a_library_that_was_changed_goes_over_again(library: Path) -> None:
    (library / "edited.py").write_text("one")
    install(library, "edited", "edited.py")
    before = upload.bundle_client_package_for_upload("edited", KIND)
    (library / "edited.py").write_text("another")
    after = upload.bundle_client_package_for_upload("edited", KIND)
    assert before is not None and after is not None and before.name != after.name


def test_one_that_is_installed_to_be_edited_goes_over_with_its_sources(
    library: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    (tmp_path / "sources").mkdir()
    (tmp_path / "sources" / "pointed.py").touch()
    monkeypatch.syspath_prepend(str(tmp_path / "sources"))
    (library / "__editable__.pointed-0.1.pth").write_text(str(tmp_path / "sources"))
    install(library, "pointed", "__editable__.pointed-0.1.pth")
    assert names_in(upload.bundle_client_package_for_upload("pointed", KIND)) == ["pointed.py"]


def test_a_folder_without_init_goes_over(library: Path) -> None:
    (library / "mine").mkdir()
    (library / "mine" / "client.py").touch()
    assert names_in(upload.bundle_client_package_for_upload("mine", KIND)) == ["mine/client.py"]


def test_declared_packages_go_over_with_their_dependencies_and_nothing_else(library: Path) -> None:
    for name in ("wanted", "needed", "optional", "plain", "other"):
        (library / f"{name}.py").touch()
        if name != "plain":
            install(library, name, f"{name}.py")
    with (library / "wanted-0.1.dist-info" / "METADATA").open("a") as metadata:
        for requirement in ("needed>=0.1", "optional; extra == 'more'", "absent; os_name == 'nt'"):
            metadata.write(f"Requires-Dist: {requirement}\n")
    folder = upload.bundle_libraries_for_upload(
        packages.find_required_packages(["wanted", "plain", "json"]), KIND
    )
    assert names_in(folder) == ["needed.py", "plain.py", "wanted.py"]


def test_a_declared_package_that_is_not_installed_is_named() -> None:
    with pytest.raises(SetupError, match=r"lists 'no_such_package'.*install it"):
        packages.find_required_packages(["no_such_package"])


def test_a_package_without_a_wheel_fails_only_when_it_is_imported(monkeypatch, tmp_path) -> None:
    def get_wheels(kind, wanted, folder):
        if "re2==1" in wanted:
            raise SetupError("no wheel of re2")
        Path(folder, "dns.py").touch()

    monkeypatch.setattr(upload, "_download_wheels", get_wheels)
    upload._download_available_wheels(KIND, {"dns": "dns==1", "re2": "re2==1"}, str(tmp_path))
    assert (tmp_path / "dns.py").exists()
    with pytest.raises(ImportError, match="no wheel of re2"):
        exec((tmp_path / "re2.py").read_text())


def test_another_python_has_libraries_of_its_own(monkeypatch: pytest.MonkeyPatch) -> None:
    before = upload.bundle_libraries_for_upload(
        packages.find_required_packages(Proconsul.packages), KIND
    ).name
    monkeypatch.setattr(sys, "implementation", SimpleNamespace(cache_tag="cpython-399"))
    assert (
        upload.bundle_libraries_for_upload(
            packages.find_required_packages(Proconsul.packages), {**KIND, "implementation": "cpython-399"}
        ).name
        != before
    )


@pytest.mark.nightly
@pytest.mark.parametrize(("machine", "libc"), [("aarch64", ["glibc", "2.36"]), ("x86_64", ["", ""])])
def test_a_host_of_another_kind_gets_wheels_of_its_own(machine: str, libc: list[str]) -> None:
    if "\t00000000\t" not in ROUTES.read_text():
        pytest.skip("pip needs the network outside: `.ci/run --nightly` does this test there")
    kind = {"python": [3, 12], "implementation": "cpython-312", "machine": machine, "libc": libc}
    folder = upload.bundle_libraries_for_upload(packages.find_required_packages(Proconsul.packages), kind)
    assert (
        folder.name
        != upload.bundle_libraries_for_upload(
            packages.find_required_packages(Proconsul.packages), {**kind, "machine": "ppc64le"}
        ).name
    )
    names = names_in(folder)
    assert {"msgspec/__init__.py", "cryptography/__init__.py", "dns/__init__.py"} <= {*names}
    assert {"re2/__init__.py", "re2.py"} & {*names}


def test_a_library_that_cannot_be_had_is_an_error_and_not_silence(
    opened: Callable[..., None], monkeypatch: pytest.MonkeyPatch
) -> None:
    known = upload.bundle_client_package_for_upload

    def refuse(name: str, kind: Any) -> upload.DirectoryToUpload | None:
        if name == "no_such_library_anywhere":
            raise SetupError("pip has no wheels")
        return known(name, kind)

    monkeypatch.setattr(upload, "bundle_client_package_for_upload", refuse)

    async def body(cluster: SshCluster) -> None:
        with pytest.raises(ClientError, match="pip has no wheels"):
            await cluster.create_client_in_network(Needy, at="n1")

    opened(body, None, ["n1"])
