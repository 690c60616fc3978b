"""Guesses from a Compose project which service gets requests, which ones run once, and which has the data.

A Compose file states none of this, so `splitbrain init` prints each choice for the user to check.
"""

from __future__ import annotations

import os
import re
from collections.abc import Iterable, Mapping
from itertools import takewhile
from typing import Any

from splitbrain.harness.worlds.docker.compose_file import Project
from splitbrain.harness.worlds.docker.compose_networks import list_host_names
from splitbrain.harness.worlds.outside_hosts import find_hosts

Service = Mapping[str, Any]

_BACKENDS = re.compile(
    "postgres(?!t)|postgis|pgvector|timescale|mysql|mariadb|mongo|redis|valkey|memcached|rabbitmq|kafka|nats|"
    "elasticsearch|minio|adminer|pgadmin|mailhog|mailpit|grafana|prometheus|jaeger|clickhouse|kibana|"
    "phpmyadmin|flower|zipkin"
)
"""Programs that often publish a port, but are not the application."""
_THIRD_PARTY_IMAGES = re.compile(
    rf"{_BACKENDS.pattern}|postgresql|timescaledb(-ha)?|(mysql|clickhouse|percona)-server|mongodb|"
    "redis-stack(-server)?|(cp-)?(kafka|zookeeper)|redpanda|etcd|consul|vault|opensearch|solr|meilisearch|"
    "cassandra|scylla|cockroach|couchdb|neo4j|influxdb|pgbouncer|keycloak|nginx|haproxy|traefik"
)
"""Whole names of images, because `redis-worker` is more likely the user's own."""
_PUBLISHERS = re.compile(
    rf"|library|bitnami\w*|ubuntu|chainguard|apache|{_BACKENDS.pattern}|mongodb|percona|ankane|dpage|edoburu|"
    "confluentinc|wurstmeister|redpandadata|coreos|etcd-development|hashicorp|opensearchproject|getmeili|"
    "scylladb|cockroachdb|yandex|keycloak|nginxinc|haproxytech|prom|jaegertracing|openzipkin|axllent|mher"
)
"""The owners of those images. Any other owner, or a private registry, may mean the user's own build."""
_SERVER_PROGRAMS = re.compile(
    rf"-.*|docker-entrypoint(\.sh)?|(?!(mysql|mariadb|mongo)$)({_THIRD_PARTY_IMAGES.pattern})(-server)?|"
    r"mongo[ds]|mysqld|mariadbd|(redis|valkey)-sentinel|nginx-debug|server|agent|start[\w-]*"
)
"""The first word of a command that starts such an image's server: an option, a program or a subcommand."""
_BACKEND_PORTS = frozenset((1433, 2181, 2379, 3306, 4222, 5432, 5672, 6379, 9042, 9092, 9200, 11211, 27017))
_POSTGRES_IMAGES = ("postgres", "postgis", "pgvector", "timescaledb")
_USUAL_PORTS = (80, 8080, 8000, 3000, 5000)
_PAGE_WORDS = frozenset(("frontend", "front", "client", "ui", "dashboard", "docs", "storybook", "result"))
_PAGE_PORTS = frozenset((4200, 5173, 6006))
"""Those of the development servers of Angular, Vite and Storybook."""
_JOB_WORDS = re.compile(r"migrat\w*|seed(er|s)?|init|setup|bootstrap|create\w*|fixtures?|flyway|liquibase")
_SERVER_WORDS = re.compile(r"\w*(worker|consumer|server)s?|serve|queue|scheduler|cron|beat|celery|sidekiq")


class Choices:
    """The roles that `splitbrain init` gives to a project's services."""

    def __init__(self, project: Project) -> None:
        # Often one service builds an image, and others only name it.
        built = [one for one in project.services.values() if "build" in one and "image" in one]
        builds = {_get_repository(one): {"build": one["build"]} for one in built}
        self._all = {
            name: {**builds.get(_get_repository(one), {}), **one} for name, one in project.services.items()
        }
        hosts = list_host_names(project.model)
        self._declared = {name: {*one.get("depends_on", ())} for name, one in self._all.items()}
        self._named = {name: _list_named_services(one, hosts) - {name} for name, one in self._all.items()}
        jobs = {name: why for name in self._all if (why := self._explain_one_time_job(name))}
        self.left_out = jobs | project.explain_unfit_services()
        """Why services get no faults, by their names."""
        if len(self.left_out) == len(self._all):
            self.left_out = {}
        self.services = [name for name in self._all if name not in self.left_out]
        """The services that get faults."""
        self.entry = max(self.services, key=self._rank_as_entry)
        self.requested = [name for name in self.services if self._is_replica_of_entry(name)]
        """The services that get the requests."""
        ports = _list_ports(self._all[self.entry])
        self.port = min(ports, key=lambda port: port not in _USUAL_PORTS, default=None)
        databases = filter(self._is_postgres, self.services)
        self.database = max(databases, key=self._rank_as_database, default=None)
        """The application's PostgreSQL server, if it has one."""
        self.third_party = [*filter(self._is_third_party, self.services)]
        """The services that run another project's program."""

    def _is_replica_of_entry(self, name: str) -> bool:
        """Return whether a service has the entry's program, and a name like `node2` or `node-b`."""

        def describe(name: str) -> tuple[object, ...]:
            service = self._all[name]
            program = _get_repository(service) or service.get("build")
            ports = _list_ports(service) or _list_ports(self._all[self.entry])
            # Options differ between replicas, whereas a subcommand such as `worker` gives another role.
            words = [*takewhile(str.isalpha, _join_command(service).split())]
            return re.sub(r"\d+|[-_.][a-z]$", "", name), program, ports, words[:1]

        return describe(name) == describe(self.entry)

    def _is_third_party(self, name: str) -> bool:
        """Return whether a service runs a well-known image's own server, which is not the one under test."""
        service, repository = self._all[name], _get_repository(self._all[name])
        if "build" in service or repository == _get_repository(self._all[self.entry]):
            return False
        owner, image = ["", *repository.split("/")][-2:]
        is_well_known = _PUBLISHERS.fullmatch(owner) and _THIRD_PARTY_IMAGES.fullmatch(image)
        return bool(is_well_known) and _runs_server(service)

    def _rank_as_entry(self, name: str) -> tuple[int, ...]:
        service, ports = self._all[name], _list_ports(self._all[name])
        rivals = [one for one in self.services if one != name and self._may_serve_api(one)]
        rivals = [one for one in rivals if _is_public(self._all[one]) >= _is_public(service)]
        return (
            not self._is_backend(name),
            _is_public(service),
            bool(ports),
            self._may_serve_api(name),
            not any(name in self._declared[one] for one in rivals),
            not any(name in self._named[one] for one in rivals),
            len(self._list_dependencies(name)),
            "build" in service,
            not set(ports).isdisjoint(_USUAL_PORTS),
        )

    def _may_serve_api(self, name: str) -> bool:
        """Return whether a service is neither infrastructure nor a front end, and no mere worker."""
        ports = _list_ports(self._all[name])
        is_page = _PAGE_WORDS.intersection(_split_words(name)) or _PAGE_PORTS.intersection(ports)
        return bool(ports or _is_public(self._all[name])) and not (is_page or self._is_backend(name))

    def _is_backend(self, name: str) -> bool:
        service = self._all[name]
        if "build" not in service and _BACKENDS.search(_get_image_name(service)):
            return True
        # A built image has no name to go by. `kafka-gateway` is not Kafka, so the whole name must match.
        directory = os.path.basename(service.get("build", {}).get("context", ""))
        ports = set(_list_ports(service))
        return any(map(_BACKENDS.fullmatch, (name, directory))) or bool(ports and ports <= _BACKEND_PORTS)

    def _list_dependencies(self, name: str) -> set[str]:
        """Return the services that this one needs, directly or through others."""
        found, pending = {name}, [name]
        while pending:
            one = pending.pop()
            new = (self._declared[one] | self._named[one]).intersection(self._all) - found
            found |= new
            pending += new
        return found - {name}

    def _explain_one_time_job(self, name: str) -> str | None:
        """Return why a service seems to exit when its work is done, or None if it seems to keep running."""
        service, policy = self._all[name], _get_restart_policy(self._all[name])
        if service.get("deploy", {}).get("mode", "").endswith("-job"):
            return "runs once"
        conditions = [one.get("depends_on", {}).get(name, {}).get("condition") for one in self._all.values()]
        is_used = "service_healthy" in conditions or any(name in named for named in self._named.values())
        # Jobs often share a block of settings with the server, so a health check shows nothing.
        if policy == "always" or is_used or "ports" in service:
            return None
        last_command = re.split("&&|;|\n", " ".join(service.get("command") or ()).strip())[-1]
        if any(map(_JOB_WORDS.fullmatch, _split_words(name))):
            return "seems to run once, by its name"
        if any(map(_SERVER_WORDS.fullmatch, _split_words(f"{name} {last_command}"))) or _is_public(service):
            return None
        if re.search(r"(^|[\s:/])(migrate|seed)\b", last_command):
            return "seems to run once, by its command"
        if self._is_backend(name) and not (service.get("command") or service.get("entrypoint")):
            return None
        # Some projects give all their servers `on-failure` or `no`. Then it says nothing about this one.
        servers = {_get_restart_policy(one) for one in self._all.values() if _is_public(one)}
        if policy is not None and policy not in servers and (servers or policy == "no"):
            return "seems to run once, by its restart policy"
        return None

    def _is_postgres(self, name: str) -> bool:
        service = self._all[name]
        is_client = re.search(r"\b(pg_dump|psql|sleep|crond?)", _join_command(service))
        is_server = re.search(r"docker-entrypoint|(^|exec )postgres\b", _join_command(service))
        return _get_image_name(service) in _POSTGRES_IMAGES and bool(is_server or not is_client)

    def _rank_as_database(self, name: str) -> tuple[bool, ...]:
        """Prefer the application's own server to a backup or a replica, which has the same image."""
        return (
            not any(map(self._is_postgres, self._list_dependencies(name))),
            name in self._list_dependencies(self.entry),
            any(name in self._list_dependencies(one) for one in self._all),
            _join_command(self._all[name]).partition(" ")[0] in ("", "postgres", "-c"),
            "POSTGRES_PASSWORD" in self._all[name].get("environment", {}),
        )


def _list_named_services(service: Service, hosts: Mapping[str, str]) -> set[str]:
    variables = service.get("environment", {}).items()
    return {hosts[one] for name, value in variables for one in find_hosts(name, value or "") if one in hosts}


def _get_restart_policy(service: Service) -> str | None:
    """Return "always", "on-failure" or "no", or None if the service has no policy."""
    condition = service.get("deploy", {}).get("restart_policy", {}).get("condition")
    name: str = (condition or service.get("restart", "")).partition(":")[0]
    return {"any": "always", "unless-stopped": "always", "none": "no"}.get(name, name) or None


def _is_public(service: Service) -> bool:
    """Return whether a service publishes a port, or asks a proxy for requests."""
    is_routed = any(one.startswith("traefik.http.") for one in service.get("labels", ()))
    return "ports" in service or is_routed or "VIRTUAL_HOST" in service.get("environment", ())


def _runs_server(service: Service) -> bool:
    """Return whether a service's command, if it has one, starts the server of its image and no script."""
    command = _join_command(service).strip()
    if re.search(r"(?<!docker-entrypoint)\.sh\b", command):
        return False
    script = re.sub(r"^(\S*/)?(ba|a|da)?sh( +-\w+)+\s+", "", command).replace("\\\n", " ")
    last = re.split("&&|;|\n", script)[-1] if script != command else command
    words = [word for word in last.split() if word != "exec"]
    return not command or bool(words and _SERVER_PROGRAMS.fullmatch(re.sub("^/.*/", "", words[0])))


def _get_repository(service: Service) -> str:
    """Return the service's image without its version and Docker Hub's prefixes, or "" if it names none."""
    return re.sub(r"^(docker\.io/)?(library/)?|(:[^/@]*)?(@.*)?$", "", str(service.get("image", "")))


def _get_image_name(service: Service) -> str:
    return _get_repository(service).rpartition("/")[2]


def _list_ports(service: Service) -> list[int]:
    """Return the container's TCP ports that are published, routed to, exposed, or in its health check."""
    published = [one["target"] for one in service.get("ports", ()) if one.get("protocol") != "udp"]
    routed = [port for label, port in service.get("labels", {}).items() if label.endswith(".server.port")]
    routed.append(service.get("environment", {}).get("VIRTUAL_PORT"))
    exposed = [str(one).removesuffix("/tcp") for one in service.get("expose", ())]
    checked = re.findall(r"https?://[\w.-]+:(\d+)", str(service.get("healthcheck")))
    return [int(port) for port in (*published, *routed, *exposed, *checked) if str(port).isdecimal()]


def _join_command(service: Service) -> str:
    return " ".join([*(service.get("entrypoint") or ()), *(service.get("command") or ())])


def _split_words(text: str) -> Iterable[str]:
    return re.findall("[a-z]+", text.lower())
