"""The built-in adapters reach a user's own containers: on other ports, with TLS and with passwords."""

import json
import os
import subprocess
import sys

import pytest

from tests.harness.worlds.docker import stand_ins
from tests.harness.worlds.docker.runs import run_on_engine

pytestmark = [pytest.mark.nightly, pytest.mark.usefixtures("compose")]

NAMES = ("one", "two", "three")


@pytest.fixture
def certificate(tmp_path):
    """Write server.pem and server.key, which serve as the authority's, the servers' and the client's."""
    command = (
        "openssl req -x509 -newkey rsa:2048 -nodes -subj /CN=test -addext subjectAltName=IP:127.0.0.1 -out "
        "server.pem -keyout server.key"
    )
    subprocess.run(command.split(), cwd=tmp_path, check=True, capture_output=True)
    tmp_path.chmod(0o755)  # some servers drop their privileges
    return "--tls=server.pem,server.key"


def write_services(directory, services, **rest):
    (directory / "compose.yaml").write_text(json.dumps({"services": services, **rest}))


def test_etcd_on_another_port_with_tls(engine, tmp_path, certificate):
    stand_ins.build(engine.url, "etcd", ["etcd"], stand_ins.ETCD)
    variables = {
        "ETCD_INITIAL_CLUSTER": ",".join(f"{name}=http://{name}:2380" for name in NAMES),
        "ETCD_LISTEN_PEER_URLS": "http://0.0.0.0:2380",
        "ETCD_LISTEN_CLIENT_URLS": "https://0.0.0.0:4001",
        "ETCD_CERT_FILE": "/tls/server.pem",
        "ETCD_KEY_FILE": "/tls/server.key",
    }
    services = {
        name: {
            "image": "etcd",
            "volumes": [".:/tls:ro"],
            "environment": {
                **variables,
                "ETCD_NAME": name,
                "ETCD_INITIAL_ADVERTISE_PEER_URLS": f"http://{name}:2380",
                "ETCD_ADVERTISE_CLIENT_URLS": f"https://{name}:4001",
            },
        }
        for name in NAMES
    }
    write_services(tmp_path, services)
    options = ("--system=etcd", "--compose=compose.yaml", "--workload=register", "--nemesis=partition,kill")
    found = run_on_engine(engine, tmp_path, *options, "--time-limit=30", "--ports=2379:4001", "--tls=on")
    assert found["outcome"] == "valid", found["summary"]


def test_redis_with_a_password_and_a_client_certificate(engine, tmp_path, certificate):
    stand_ins.build(engine.url, "redis", ["redis-server"], stand_ins.REDIS)
    files = {"CERT": "server.pem", "KEY": "server.key", "CA": "server.pem"}
    variables = {f"REDIS_TLS_{name}_FILE": f"/tls/{file}" for name, file in files.items()}
    variables |= {"REDIS_PASSWORD": "se cret", "REDIS_TLS_ENABLED": "yes", "REDIS_TLS_PORT_NUMBER": "6380"}
    write_services(
        tmp_path, {"cache": {"image": "redis", "volumes": [".:/tls:ro"], "environment": variables}}
    )
    options = ("--system=redis", "--compose=compose.yaml", "--workload=register", "--time-limit=4")
    found = run_on_engine(engine, tmp_path, *options, "--ports=6379:6380", certificate)
    assert found["outcome"] == "valid", found["summary"]


def test_postgres_with_its_password_in_a_secret(engine, tmp_path):
    stand_ins.build_postgres(engine.url, "postgres")
    (tmp_path / "password").write_text("it's\n")
    variables = {"POSTGRES_USER": "shop", "POSTGRES_PASSWORD_FILE": "/run/secrets/password", "PGPORT": "6432"}
    service = {"image": "postgres", "environment": variables, "secrets": ["password"]}
    write_services(tmp_path, {"db": service}, secrets={"password": {"file": "password"}})
    options = (
        "--system=postgres",
        "--compose=compose.yaml",
        "--workload=set",
        "--nemesis=kill",
        "--time-limit=16",
    )
    found = run_on_engine(engine, tmp_path, *options, "--ports=5432:6432")
    assert found["outcome"] == "valid", found["summary"]


def run_services(engine, directory, services, *options):
    write_services(directory, services)
    return run_on_engine(engine, directory, "--compose=compose.yaml", *options)


def test_redis_cluster_on_another_port_with_tls_and_a_password(engine, tmp_path, certificate):
    names = [f"redis{number}" for number in range(6)]
    script = f"""
        if [ "$IS_FIRST" ]; then
            until redis-cli --tls --insecure --cert /tls/server.pem --key /tls/server.key \
                -a "$REDIS_PASSWORD" --cluster create $(getent hosts {" ".join(names)} | sed 's/ .*/:7000/') \
                --cluster-replicas 1 --cluster-yes; do sleep 1; done &
        fi
        exec redis-server --port 0 --tls-port 7000 --tls-cluster yes --tls-replication yes \
            --tls-cert-file /tls/server.pem --tls-key-file /tls/server.key \
            --tls-ca-cert-file /tls/server.pem \
            --requirepass "$REDIS_PASSWORD" --masterauth "$REDIS_PASSWORD" --repl-diskless-sync-delay 0 \
            --cluster-enabled yes --cluster-node-timeout 1000
    """
    service = stand_ins.describe_host_service(engine.url, ["redis-server"], script, REDIS_PASSWORD="se cret")
    services = dict.fromkeys(names, service)
    services["redis0"] = {**service, "environment": {**service["environment"], "IS_FIRST": "1"}}
    options = ("--system=redis-cluster", "--workload=set", "--nemesis=partition:leader", "--time-limit=16")
    options += ("--setting=cluster-node-timeout=1000",)
    found = run_services(engine, tmp_path, services, *options, "--ports=6379:7000", certificate)
    assert found["outcome"] in ("valid", "allowed"), found["summary"]


def test_zookeeper_on_another_port(engine, tmp_path):
    script = """
        printf 'tickTime=500\\nclientPort=2200\\ndataDir=/tmp\\nadmin.enableServer=false\\n' > zoo.cfg
        exec java -cp /usr/share/java/zookeeper.jar org.apache.zookeeper.server.quorum.QuorumPeerMain zoo.cfg
    """
    services = {"zk": stand_ins.describe_host_service(engine.url, ["java"], script)}
    if not os.path.exists("/usr/share/java/zookeeper.jar"):
        pytest.skip("zookeeper is not installed")
    options = ("--system=zookeeper", "--workload=register", "--time-limit=4", "--ports=2181:2200")
    found = run_services(engine, tmp_path, services, *options)
    assert found["outcome"] == "valid", found["summary"]


def test_mongodb_with_its_own_replica_set_name_port_and_tls(engine, tmp_path, certificate):
    pem = "".join((tmp_path / name).read_text() for name in ("server.pem", "server.key"))
    (tmp_path / "both.pem").write_text(pem)
    script = """exec mongod --bind_ip_all --dbpath=/tmp --port=27100 --replSet=shop --tlsMode=requireTLS \
        --tlsCertificateKeyFile=/tls/both.pem --tlsCAFile=/tls/server.pem --tlsAllowInvalidHostnames"""
    services = dict.fromkeys(NAMES, stand_ins.describe_host_service(engine.url, ["mongod"], script))
    members = [{"_id": number, "host": f"{name}:27100"} for number, name in enumerate(NAMES)]
    config = {"_id": "shop", "members": members}
    (tmp_path / "initiate.py").write_text(
        "import pymongo\n"
        "client = pymongo.MongoClient('one', 27100, directConnection=True, tls=True, tlsInsecure=True,\n"
        "    tlsCertificateKeyFile='/tls/both.pem')\n"
        f"client.admin.command('replSetInitiate', {config})\n"
    )
    script = "until python /tls/initiate.py; do sleep 1; done"
    services["initiate"] = stand_ins.describe_host_service(engine.url, [sys.executable], script)
    options = ("--system=mongodb", f"--services={','.join(NAMES)}", "--workload=register", "--time-limit=40")
    options += ("--nemesis=kill:leader", "--ports=27017:27100", "--tls=both.pem")
    found = run_services(engine, tmp_path, services, *options)
    assert found["outcome"] == "valid", found["summary"]


def test_galera_on_another_port_with_tls_and_a_root_password(engine, tmp_path, certificate):
    script = """
        mariadb-install-db --no-defaults --datadir=/tmp/data --skip-test-db --user=root --force
        echo "GRANT ALL ON *.* TO root IDENTIFIED BY '$MARIADB_ROOT_PASSWORD';" > init.sql
        exec mariadbd --no-defaults --user=root --datadir=/tmp/data --socket=/tmp/socket --port=3400 \
            --init-file=/tmp/init.sql --ssl-cert=/tls/server.pem --ssl-key=/tls/server.key \
            --require-secure-transport --binlog-format=ROW --wsrep-on --wsrep-cluster-address=gcomm:// \
            --wsrep-provider=/usr/lib/galera/libgalera_smm.so --wsrep-node-address=127.0.0.1
    """
    service = stand_ins.describe_host_service(
        engine.url, ["mariadbd"], script, MARIADB_ROOT_PASSWORD="se cret"
    )
    options = ("--system=galera", "--workload=register", "--time-limit=4", "--ports=3306:3400", "--tls=on")
    found = run_services(engine, tmp_path, {"db": service}, *options)
    assert found["outcome"] == "valid", found["summary"]


def test_patroni_with_its_own_ports_member_names_and_password(engine, tmp_path):
    script = "exec etcd --listen-client-urls=http://0.0.0.0:2379 --advertise-client-urls=http://etcd:2379"
    services = {"etcd": stand_ins.describe_host_service(engine.url, ["etcd"], script)}
    configuration = {
        "scope": "shop",
        "etcd3": {"hosts": ["etcd:2379"]},
        "restapi": {"listen": "0.0.0.0:8100"},
        "bootstrap": {
            "dcs": {"synchronous_mode": True, "postgresql": {"use_pg_rewind": True}},
            "pg_hba": ["host all,replication all all md5"],
        },
        "postgresql": {
            "listen": "0.0.0.0:6432",
            "data_dir": "/tmp/data",
            "parameters": {"unix_socket_directories": "/tmp"},
        },
    }
    (tmp_path / "patroni.yml").write_text(json.dumps(configuration))
    tmp_path.chmod(0o755)
    for name in NAMES[:2]:
        services[name] = stand_ins.describe_host_service(
            engine.url,
            ["patroni"],
            "exec setpriv --reuid=postgres --regid=postgres --clear-groups patroni /tls/patroni.yml",
            HOME="/tmp",
            PATRONI_NAME=f"member-{name}",
            PATRONI_RESTAPI_CONNECT_ADDRESS=f"{name}:8100",
            PATRONI_POSTGRESQL_CONNECT_ADDRESS=f"{name}:6432",
            **{f"PATRONI_{role}_USERNAME": role.lower() for role in ("SUPERUSER", "REPLICATION")},
            **{f"PATRONI_{role}_PASSWORD": "se cret" for role in ("SUPERUSER", "REPLICATION")},
        )
    options = ("--system=patroni", "--services=one,two", "--workload=set", "--setting=synchronous_mode=true")
    options += ("--nemesis=kill:leader", "--time-limit=100", "--rate=10")
    found = run_services(engine, tmp_path, services, *options, "--ports=5432:6432,8008:8100")
    assert found["outcome"] == "valid", found["summary"]
