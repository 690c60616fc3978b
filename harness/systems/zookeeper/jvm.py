"""The Java command that runs ZooKeeper: its flags, its class data archive, and the settings in its jars.

Faults restart servers often, so the flags favour a cheap start over peak throughput.
"""

from __future__ import annotations

import hashlib
import os
import re
import shlex
import shutil
import zipfile
from collections.abc import Sequence
from contextlib import suppress
from functools import cache
from pathlib import Path

from splitbrain.harness.systems import Options
from splitbrain.harness.worlds import Cluster

CLASSES = "/usr/share/java/zookeeper.jar:/usr/share/java/slf4j-simple.jar"
"""The class path of Debian's package."""

ENVIRONMENT = {
    # Unlike arguments, these flags yield to those of the user's own command.
    "JAVA_TOOL_OPTIONS": " ".join(
        (
            "-XX:+IgnoreUnrecognizedVMOptions",
            "-XX:+NeverActAsServerClassMachine",  # selects the serial collector
            "-XX:TieredStopAtLevel=1",
            "-XX:-UsePerfData",
            "-Xmx256m",
            "-Djavax.net.ssl.trustStore=NONE",  # parsing the public certificates takes a quarter of a start
            "-Dorg.slf4j.simpleLogger.showDateTime=true",
            "-Dorg.slf4j.simpleLogger.dateTimeFormat='yyyy-MM-dd HH:mm:ss.SSSZ'",  # for the report's timeline
            "-Dorg.slf4j.simpleLogger.showShortLogName=true",
            "-Dzookeeper.jmx.log4j.disable=true",
        )
    )
}

_UNPREFIXED = ("jute.", "znode.", "readonlymode.", "follower.nodelay", "leader.nodelay")
"""The system properties that do not begin with "zookeeper."."""
_COMPOSED = ("ssl.", "authProvider.", "metricsProvider.")
"""The families of settings whose names the server builds at run time."""
_CLASS_LIST = "classes.lst"


def build_java_command(options: Options) -> list[str]:
    """Return the command that starts the JVM, with a `-Dname=value` flag for each of the run's settings.

    The caller appends the name of the class to run.
    """
    properties = [f"-D{_to_property_name(name)}={value}" for name, value in (options.extra or {}).items()]
    return [*_get_java_command(options), *properties]


def build_java_launch_script(options: Options, *arguments: str) -> str:
    """Return a shell script that runs Java. `arguments` has the main class, followed by that class's
    arguments.

    If a class data sharing archive exists on the node, the script uses it to speed up the JVM's start.
    Otherwise the script makes the JVM list the classes that it loads, so that `create_class_data_archive` can
    build the archive.
    """
    archive = shlex.quote(str(_get_class_data_archive_path(options)))
    fallback = f"-XX:DumpLoadedClassList={_CLASS_LIST}"
    return (
        f"if [ -f {archive} ]; then sharing=-XX:SharedArchiveFile={archive}; else sharing={fallback}; fi; "
        f'exec {shlex.join(build_java_command(options))} "$sharing" {shlex.join(arguments)}'
    )


async def create_class_data_archive(cluster: Cluster, options: Options, node: str) -> None:
    """Create a JVM class data sharing archive of the classes that the node's server has loaded, to speed up
    later starts.

    The archive goes into the user's cache directory. Nothing happens if the archive exists already, if the
    node does not share this machine's file system, or if the JVM cannot create an archive.
    """
    archive = _get_class_data_archive_path(options)
    if archive.exists() or not _list_jars(tuple(_get_java_command(options))):
        return
    with suppress(OSError):  # a read-only cache, or a timeout
        archive.parent.mkdir(parents=True, exist_ok=True)
        dump = shlex.join(
            [*_get_java_command(options), "-Xshare:dump", "-XX:SharedClassListFile=archived.lst"]
        )
        # The list's last line may be incomplete. The rename keeps parallel runs from reading half an archive.
        script = (
            f'cd "$0" && sed \\$d {_CLASS_LIST} > archived.lst && new=$(mktemp -p "${{1%/*}}") && '
            f'{{ {dump} -XX:SharedArchiveFile="$new" && mv -f "$new" "$1" || rm -f "$new"; }}'
        )
        variables = [f"{name}={value}" for name, value in ENVIRONMENT.items()]
        await cluster.run(
            node, ["env", *variables, "sh", "-c", script, cluster.get_home_directory(node), str(archive)], 60
        )


def find_unknown_setting(options: Options) -> str | None:
    """Return the first setting whose name does not occur in ZooKeeper's jar; None if the jar is not found.

    The server itself ignores an unknown setting without a warning.
    """
    names = [name for name in options.extra or {} if not name.startswith(_COMPOSED)]
    known = _read_setting_names(tuple(_get_java_command(options))) if names else frozenset()
    return next((name for name in names if known and known.isdisjoint((name, _to_property_name(name)))), None)


def _get_java_command(options: Options) -> Sequence[str]:
    return options.agent or ("java", "-cp", CLASSES)


def _to_property_name(name: str) -> str:
    return name if name.startswith(("zookeeper.", *_UNPREFIXED)) else f"zookeeper.{name}"


@cache
def _list_jars(java: tuple[str, ...]) -> Sequence[Path]:
    """Return the jar files on the class path of the command `java`.

    If the command has no class path flag, it is assumed to be a script in `PREFIX/bin`, with its jars in
    `PREFIX/lib`.
    """
    flags = [at for at, word in enumerate(java[:-1]) if word in ("-cp", "-classpath", "--class-path")]
    entries = java[flags[-1] + 1].split(":") if flags else [f"{Path(java[0]).parent.parent}/lib/*"]
    jars = []
    for entry in map(Path, entries):
        jars += sorted(entry.parent.glob("*.jar")) if entry.name == "*" else [entry]
    return [jar for jar in jars if jar.is_file()]


@cache
def _read_setting_names(java: tuple[str, ...]) -> frozenset[str]:
    """Return the names of the settings that the installed ZooKeeper may know.

    They are found by searching its jars for strings that look like Java property names or keys of zoo.cfg.
    `java` is the command that starts ZooKeeper's JVM.
    """
    names: set[bytes] = set()
    for jar in _list_jars(java):
        if not jar.name.startswith("zookeeper"):
            continue
        with suppress(OSError, zipfile.BadZipFile), zipfile.ZipFile(jar) as classes:
            for entry in classes.namelist():
                # In a class file, a string has the tag 1 and a length of two bytes.
                shape = rb"[\w.]+" if entry.endswith("/QuorumPeerConfig.class") else rb"[a-z]+\.[\w.]+"
                names.update(re.findall(rb"\x01\x00[\x02-\x7f](" + shape + rb")", classes.read(entry)))
    return frozenset(name.decode() for name in names)


def _get_class_data_archive_path(options: Options) -> Path:
    """Return the path of the JVM's class data sharing archive in the user's cache directory.

    The file's name is a hash of the Java command, and of the modification times of the JVM and the jars.
    """
    java = tuple(_get_java_command(options))
    programs = [Path(found) for name in (java[0], "java") if (found := shutil.which(name))]
    files = [*programs, *_list_jars(java)]
    identity = repr([java, ENVIRONMENT, *((str(file), file.stat().st_mtime_ns) for file in files)])
    directory = Path(os.environ.get("XDG_CACHE_HOME") or Path.home() / ".cache") / "splitbrain" / "zookeeper"
    return directory / f"{hashlib.sha256(identity.encode()).hexdigest()[:16]}.jsa"
