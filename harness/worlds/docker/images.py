"""Builds the images of the nodes, the hub and the clients from this machine's own files.

An image's name includes a hash of its inputs, so it is rebuilt only after a change. A third-party image,
given by name or as a Dockerfile, gets the same files under `bundle.PREFIX` and is otherwise unchanged.
"""

from __future__ import annotations

import hashlib
import io
import json
import os
import sysconfig
import tarfile
import tempfile
import time
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, replace
from pathlib import Path
from typing import IO

from splitbrain import ROOT
from splitbrain.harness.worlds import SetupError
from splitbrain.harness.worlds.docker import buildkit, dockerignore
from splitbrain.harness.worlds.docker.engine import IMAGE, Engine
from splitbrain.harness.worlds.real import bundle, packages

_OWN = "splitbrain"
_FOREIGN = "splitbrain-with"
_PROGRESS_SECONDS = 2.0
"""The minimum interval between progress messages of a build."""

_OWN_DOCKERFILE = f"FROM scratch\nLABEL {IMAGE}=\nCOPY programs/ /\nCOPY sources/ /\n"
"""The sources come last, so that the other layers stay cached. The label comes first, so that the partial
images of a killed build can be found."""
LOADER_LABEL = "splitbrain.loading"
"""The image label that caches the dynamic loader and the library directories. Finding them takes seconds."""


@dataclass(frozen=True)
class Image:
    """A built Docker image, with the commands that run the copy of Python that splitbrain put into it."""

    name: str
    prefix: str
    """The directory in the image under which this machine's files are installed."""
    environment: dict[str, str]
    """The default environment of processes on a node."""
    loader: str
    libraries: tuple[str, ...]
    """The directories of the bundled shared libraries."""

    def build_module_command(self, module: str, *arguments: str, package: str = __package__) -> list[str]:
        """Return the command line that calls `main()` of a splitbrain module in a container of this image.

        `module` is a module of `package`. It runs on the Python that splitbrain added to the image.
        """
        libraries = [self.prefix + os.path.dirname(one) for one in bundle.find_hub_packages()]
        code = (
            f"import sys; sys.path.insert(0, {self.prefix + str(ROOT)!r}); sys.path += {libraries!r}; "
            f"from {package} import {module}; {module}.main()"
        )
        return [*self.build_python_command(code), *arguments]

    def build_python_command(self, code: str) -> list[str]:
        """Return the command line that runs the Python source `code` in a container of this image.

        It uses the Python that splitbrain added to the image, and ignores the image's own packages.
        """
        directories = ":".join(self.prefix + directory for directory in self.libraries)
        loading = [
            self.prefix + self.loader,
            "--library-path",
            directories,
            self.prefix + bundle.find_python_executable(),
        ]
        return [*loading, "-I", "-S", "-c", code]


def build_default_image(engine: Engine, report: Callable[[str], None]) -> Image:
    """Return the default Docker image, and build it first if needed.

    It has no base image. It consists of files from this machine: Python, basic tools and splitbrain.
    """
    try:
        sources, programs = bundle.list_splitbrain_source_files(), bundle.list_runtime_files()
        name = f"{_OWN}:{bundle.compute_fingerprint([*programs, *sources])}"
        if not engine.has_image(name):
            loader, libraries = bundle.find_libraries(programs)
            loading = [loader, *sorted({os.path.dirname(path) for path in libraries})]
            with tempfile.TemporaryFile() as context:
                with tarfile.open(fileobj=context, mode="w") as tar:
                    _add_text_file(tar, "Dockerfile", _OWN_DOCKERFILE)
                    bundle.add_files_to_tar(tar, "programs", [*programs, *sorted(libraries)])
                    bundle.add_files_to_tar(tar, "sources", sources)
                    for directory, mode in (("tmp", 0o1777), ("root", 0o700), ("home", 0o755)):
                        _add_directory(tar, f"programs/{directory}", mode)
                _build_image(engine, name, context, report, labels={LOADER_LABEL: json.dumps(loading)})
    except bundle.MissingFileError as error:
        raise SetupError(f"no image can be made from this machine's files: {error}") from error
    loader, *directories = json.loads(engine.inspect_image(name)["Config"]["Labels"][LOADER_LABEL])
    return Image(name, "", dict(os.environ), loader, tuple(directories))


def build_image_with_packages(
    engine: Engine, base: Image, names: Sequence[str], report: Callable[[str], None]
) -> Image:
    """Return a copy of the default image `base` that also has the Python packages `names`.

    Their dependencies are included. The copy is built only if it does not exist yet.
    """
    if not (files := packages.list_files_with_dependencies(packages.find_required_packages(names))):
        return base
    paths = [path for path, _ in files]
    name = f"{base.name}-{bundle.compute_fingerprint(paths)}"
    if not engine.has_image(name):
        site = sysconfig.get_path("purelib")
        with tempfile.TemporaryFile() as context:
            with tarfile.open(fileobj=context, mode="w") as tar:
                _add_text_file(
                    tar, "Dockerfile", f"FROM {base.name}\nCOPY libraries/ /\nCOPY site/ {site}/\n"
                )
                bundle.add_files_to_tar(
                    tar,
                    "libraries",
                    sorted(bundle.find_libraries([bundle.find_python_executable(), *paths])[1]),
                )
                for path, relative in files:
                    tar.add(os.path.realpath(path), f"site/{relative}", recursive=False)
            _build_image(engine, name, context, report)
    return replace(base, name=name)


def extend_user_image(engine: Engine, base: Image, user_image: str, report: Callable[[str], None]) -> Image:
    """Return a copy of `user_image`, with Python and splitbrain added to it.

    `user_image` is an image name, or the path of a Dockerfile or its directory. The added files are copied
    from the default image `base` to the directory `bundle.PREFIX`.
    """
    path = Path(user_image)
    if path.is_dir() and (path / "Dockerfile").exists():
        path = path / "Dockerfile"
    if path.is_file():
        user_image = _build_dockerfile(engine, path, report)
    elif user_image.startswith(("/", ".")) or path.name.startswith("Dockerfile"):
        raise SetupError(f"--image={user_image}: there is no such file")
    elif not engine.has_image(user_image):
        report(f"getting the image {user_image}")
        engine.pull(user_image, _make_throttled_reporter(_PROGRESS_SECONDS, report))
    attributes = engine.inspect_image(user_image)
    name = f"{_FOREIGN}:{attributes['Id'].removeprefix('sha256:')[:12]}-{base.name.partition(':')[2]}"
    if not engine.has_image(name):
        dockerfile = (
            f"FROM {base.name} AS machine\nFROM {user_image}\nCOPY --from=machine / {bundle.PREFIX}/\n"
        )
        with tempfile.TemporaryFile() as context:
            with tarfile.open(fileobj=context, mode="w") as tar:
                _add_text_file(tar, "Dockerfile", dockerfile)
            _build_image(engine, name, context, report)
    environment = dict(pair.split("=", 1) for pair in attributes["Config"].get("Env") or ())
    return replace(base, name=name, prefix=bundle.PREFIX, environment=environment)


def _build_dockerfile(engine: Engine, dockerfile: Path, report: Callable[[str], None]) -> str:
    """Build a Dockerfile and return the image's name. The engine's cache skips unchanged steps."""
    name = f"{_FOREIGN}:{hashlib.sha256(str(dockerfile.resolve()).encode()).hexdigest()[:12]}"
    try:
        report(f"building {dockerfile}")
        buildkit.build(engine, name, dockerfile, _make_throttled_reporter(_PROGRESS_SECONDS, report))
    except buildkit.BuildKitUnavailable as reason:
        _build_without_buildkit(engine, name, dockerfile, report, str(reason))
    return name


def _build_without_buildkit(
    engine: Engine, name: str, dockerfile: Path, report: Callable[[str], None], reason: str
) -> None:
    with tempfile.TemporaryFile() as context:
        try:
            with tarfile.open(fileobj=context, mode="w") as tar:
                for path in dockerignore.list_context_files(dockerfile):
                    tar.add(dockerfile.parent / path, path, recursive=False)
        except OSError as error:
            raise SetupError(
                f"{dockerfile} cannot be built: {error}. Files that .dockerignore lists are not read"
            ) from error
        try:
            _build_image(engine, name, context, report, dockerfile.name)
        except SetupError as error:
            raise SetupError(
                f"{str(error).rstrip()}\nBuildKit was not used, because {reason}. If {dockerfile} needs it, "
                "install Docker with its buildx plugin, or give --image the name of a built image"
            ) from error


def _build_image(
    engine: Engine,
    name: str,
    context: IO[bytes],
    report: Callable[[str], None],
    dockerfile: str = "Dockerfile",
    labels: Mapping[str, str] | None = None,
) -> None:
    megabytes = context.tell() / 1e6
    context.seek(0)
    report(f"building the image {name}: {megabytes:.1f} MB go to the engine")
    began = time.monotonic()
    lines: list[str] = []
    report_throttled = _make_throttled_reporter(_PROGRESS_SECONDS, report)
    error = None
    for event in engine.build(name, context, dockerfile, {IMAGE: "", **(labels or {})}):
        error = event.get("error", error)
        if line := event.get("stream", "").strip():
            lines.append(line)
            report_throttled(line)
    if error is not None and "no space left on device" in error:
        raise SetupError(engine.format_engine_error(f"build the image {name}", error))
    if error is not None:
        last = "\n".join(lines[-20:])
        raise SetupError(f"the image {name} cannot be built: {error.strip()}\n{last}")
    report(f"built it in {time.monotonic() - began:.1f} s")


def _make_throttled_reporter(seconds: float, report: Callable[[str], None]) -> Callable[[str], None]:
    """Return a function that forwards at most one line every `seconds` to `report`, and drops the others."""
    last = time.monotonic()

    def report_throttled(line: str) -> None:
        nonlocal last
        if time.monotonic() - last > seconds:
            last = time.monotonic()
            report(line)

    return report_throttled


def _add_text_file(tar: tarfile.TarFile, name: str, text: str) -> None:
    info = tarfile.TarInfo(name)
    info.size = len(text.encode())
    tar.addfile(info, io.BytesIO(text.encode()))


def _add_directory(tar: tarfile.TarFile, name: str, mode: int) -> None:
    info = tarfile.TarInfo(name)
    info.type, info.mode = tarfile.DIRTYPE, mode
    tar.addfile(info)
