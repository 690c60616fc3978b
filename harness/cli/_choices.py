"""Guesses from a Compose project which service gets requests, which ones run once, and which has the data.

A Compose file states none of this, so `splitbrain init` prints each choice for the user to check.
"""

from __future__ import annotations

import os
import re
from collections.abc import Iterable, Mapping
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
        self._all = project.services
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
        """The service that gets the requests."""
        ports = _list_ports(self._all[self.entry])
        self.port = min(ports, key=lambda port: port not in _USUAL_PORTS, default=None)
        databases = filter(self._is_postgres, self.services)
        self.database = max(databases, key=self._rank_as_database, default=None)
        """The application's PostgreSQL server, if it has one."""
        self.third_party = [one for one in self.services if one != self.entry and self._is_third_party(one)]
        """The services that run another project's program."""

    def _is_third_party(self, name: str) -> bool:
        """Return whether a service runs a well-known image's own program, and no script of the user's."""
        service, image = self._all[name], _get_image_name(self._all[name])
        if "build" in service or not _THIRD_PARTY_IMAGES.fullmatch(image):
            return False
        is_script = re.search(r"(?<!docker-entrypoint)\.sh\b", _join_command(service))
        return not is_script and (image not in _POSTGRES_IMAGES or self._is_postgres(name))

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


def _get_image_name(service: Service) -> str:
    return str(service.get("image", "")).partition("@")[0].rpartition("/")[2].partition(":")[0]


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
