"""Builds stand-ins for public images from this machine's programs, because the tests pull nothing.

A stand-in honours the environment variables that the public image documents.
"""

import glob
import io
import os
import shutil
import subprocess
import tarfile

import pytest

from splitbrain.harness.worlds.real import bundle

_TOOLS = ("sh", "cat", "sleep", "mkdir", "chown", "chmod", "setpriv", "rm", "env")

ETCD = "exec etcd --data-dir=/data"

REDIS = """
set -- --dir /tmp --protected-mode no --repl-diskless-sync-delay 0 --port "${REDIS_PORT_NUMBER:-6379}"
[ -z "$REDIS_PASSWORD" ] || set -- "$@" --requirepass "$REDIS_PASSWORD"
[ "$REDIS_REPLICATION_MODE" != slave ] ||
    set -- "$@" --replicaof "$REDIS_MASTER_HOST" "$REDIS_MASTER_PORT_NUMBER" \\
        --masterauth "$REDIS_MASTER_PASSWORD"
[ "$REDIS_TLS_ENABLED" != yes ] ||
    set -- "$@" --port 0 --tls-port "$REDIS_TLS_PORT_NUMBER" --tls-cert-file "$REDIS_TLS_CERT_FILE" \\
        --tls-key-file "$REDIS_TLS_KEY_FILE" --tls-ca-cert-file "$REDIS_TLS_CA_FILE"
exec redis-server "$@"
"""

POSTGRES = """
if [ -z "$DROPPED" ]; then
    mkdir -p /data && chown postgres /data && chmod 700 /data
    DROPPED=1 exec setpriv --reuid=postgres --regid=postgres --clear-groups sh /entry.sh
fi
export PGDATA=/data PATH="$PATH:$(echo /usr/lib/postgresql/*/bin)"
user=${POSTGRES_USER:-${POSTGRESQL_USERNAME:-postgres}} database=${POSTGRES_DB:-$POSTGRESQL_DATABASE}
if [ ! -e /data/PG_VERSION ] && [ "$POSTGRESQL_REPLICATION_MODE" = slave ]; then
    export PGPASSWORD="$POSTGRESQL_REPLICATION_PASSWORD"
    until pg_basebackup -h "$POSTGRESQL_MASTER_HOST" -U "$POSTGRESQL_REPLICATION_USER" -D /data -c fast -R; do
        sleep 0.5
    done
elif [ ! -e /data/PG_VERSION ]; then
    if [ -n "$POSTGRES_PASSWORD_FILE" ]; then POSTGRES_PASSWORD=$(cat "$POSTGRES_PASSWORD_FILE"); fi
    echo "${POSTGRES_PASSWORD:-$POSTGRESQL_PASSWORD}" > /tmp/password
    initdb --username="$user" --pwfile=/tmp/password --auth=scram-sha-256 --locale=C --no-sync
    echo "host all,replication all all scram-sha-256" >> /data/pg_hba.conf
    {
        echo "CREATE DATABASE ${database:-$user}"
        echo "CREATE USER ${POSTGRESQL_REPLICATION_USER:-copier} REPLICATION" \\
            "PASSWORD '$POSTGRESQL_REPLICATION_PASSWORD'"
    } | postgres --single postgres
fi
exec postgres -h '*' -k /tmp
"""


def build(engine_url, name, programs=(), script=None, directories=()):
    """Build the image `name` with the programs and directories. `script` is its command."""
    found = [shutil.which(program) for program in (*_TOOLS, *programs)]
    if None in found:
        pytest.skip(f"{(*_TOOLS, *programs)[found.index(None)]} is not installed")
    paths = [path for one in directories for path in (one, *glob.glob(f"{one}/**", recursive=True))]
    files = [path for path in paths if os.path.isfile(path)]
    executables = [path for path in files if "/bin/" in path or path.endswith(".so")]
    _, libraries = bundle.find_libraries([*found, *executables])
    content = io.BytesIO()
    with tarfile.open(fileobj=content, mode="w") as tar:
        bundle.add_files_to_tar(tar, "", [*found, "/bin/sh", *libraries, *files, "/etc/passwd", "/etc/group"])
        for path, text, mode in (("tmp", None, 0o1777), ("entry.sh", (script or "").encode(), 0o755)):
            info = tarfile.TarInfo(path)
            info.mode, info.size = mode, len(text or b"")
            info.type = tarfile.DIRTYPE if text is None else tarfile.REGTYPE
            tar.addfile(info, io.BytesIO(text or b""))
    changes = ["--change=ENV PATH=/usr/local/bin:/usr/bin:/bin", '--change=CMD ["sh", "/entry.sh"]']
    command = ["docker", f"--host={engine_url}", "import", *changes, "-", name]
    subprocess.run(command, input=content.getvalue(), check=True, capture_output=True)


def build_node(engine_url, name="node:22-alpine"):
    # Debian keeps some of Node's built-in modules in files.
    modules = [f"/usr/share/nodejs/{one}" for one in ("cjs-module-lexer", "undici", "acorn", "acorn-walk")]
    build(engine_url, name, ["node"], directories=modules)


def build_postgres(engine_url, name):
    versions = sorted(glob.glob("/usr/lib/postgresql/*"))
    if not versions:
        pytest.skip("postgres is not installed")
    number = versions[-1].rpartition("/")[2]
    directories = [f"{versions[-1]}/bin", f"/usr/share/postgresql/{number}", "/usr/share/zoneinfo/Etc"]
    directories += [
        f"{versions[-1]}/lib/{one}.so" for one in ("plpgsql", "dict_snowball", "libpqwalreceiver")
    ]
    build(engine_url, name, script=POSTGRES, directories=directories)


def describe_host_service(engine_url, programs, script, **variables):
    """Return a Compose service that runs `script` with this machine's programs, which it mounts read-only.

    The test's directory is at /tls.
    """
    found = [shutil.which(program, path=f"{os.environ['PATH']}:/usr/sbin") for program in programs]
    if None in found:
        pytest.skip(f"{programs[found.index(None)]} is not installed")
    build(engine_url, "host")
    prefixes = {os.path.dirname(os.path.dirname(path)) for path in found} - {"/", "/usr"}
    settings = ["/etc/alternatives", *glob.glob("/etc/java*"), *glob.glob("/etc/ld.so.cache")]
    mounted = ["/usr", "/bin", "/lib", *prefixes, *settings]
    search_path = [*map(os.path.dirname, found), "/usr/bin", *glob.glob("/usr/lib/postgresql/*/bin")]
    return {
        "image": "host",
        "init": True,
        "working_dir": "/tmp",
        "command": ["sh", "-ec", script.replace("$", "$$")],
        "volumes": [".:/tls:ro", *(f"{path}:{path}:ro" for path in mounted)],
        "environment": {"PATH": ":".join(search_path), **variables},
    }
