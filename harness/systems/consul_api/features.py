"""The optional features of a Consul or proconsul test cluster: `--setting=features=acl,dns,encrypt,tls`.

    acl       ACLs with the default policy deny. An agent's own token and its default token have all rights.
    dns       the DNS interface, on `DNS_PORT`
    encrypt   gossip encryption
    overlay   two more configuration files, which a workload may change (`consul_api.files`)
    tls       mutual TLS between agents, and HTTPS on `HTTPS_PORT` beside HTTP

The tokens and keys are constants, so that simulated runs replay. They protect nothing.
"""

from __future__ import annotations

from base64 import b64encode
from collections.abc import Iterable, Mapping
from hashlib import sha256
from itertools import combinations
from typing import Any

import msgspec

from splitbrain.harness.systems import Options
from splitbrain.harness.systems.consul_api.fixtures import FIXTURES

_DRAWN = frozenset({"acl", "dns", "encrypt", "tls"})
FEATURES = tuple(sorted({*_DRAWN, "overlay", *FIXTURES}))
FEATURE_SETS = tuple(
    ",".join(chosen) for size in range(len(FEATURES) + 1) for chosen in combinations(FEATURES, size)
)
"""The setting's value for each subset of the features."""
DRAWN_FEATURE_SETS = tuple(one for one in FEATURE_SETS if _DRAWN.issuperset(one.split(",")))

FEATURE_OF_OPERATION = {"agent-token": "acl", "key-rotation": "encrypt"}
"""The feature that a maintenance operation needs. A run that names the operation gets the feature."""

MANAGEMENT_TOKEN = "5b117b2a-0000-4000-8000-000000000001"
RECOVERY_TOKEN = "5b117b2a-0000-4000-8000-000000000002"
"""A token that an agent accepts without asking a server. It may read nodes, and operate that agent."""

SERVER_PORT = 8300
GOSSIP_PORT = 8301
WAN_PORT = 8302
HTTP_PORT = 8500
HTTPS_PORT = 8501
DNS_PORT = 8600


def get_features(options: Options) -> frozenset[str]:
    """Return the features that are on in a run."""
    return _parse_features(options.extra or {})


def get_config_style(options: Options) -> int:
    """Return the seed of the way in which the configuration is written (`consul_api.syntax`)."""
    return int((options.extra or {}).get("config_style", "0"))


def add_features(settings: Mapping[str, str], features: Iterable[str]) -> dict[str, str]:
    """Return a copy of `settings` in which `features` are also on."""
    return {**settings, "features": ",".join(sorted(_parse_features(settings).union(features)))}


def _parse_features(settings: Mapping[str, str]) -> frozenset[str]:
    return frozenset(filter(None, settings.get("features", "").split(",")))


def find_features_error(options: Options) -> str | None:
    """Return an error message if the run names an unknown feature, or one that the harness cannot turn on."""
    features = get_features(options)
    if unknown := sorted(features.difference(FEATURES)):
        return f"--setting=features: no feature {unknown[0]!r}; there are {', '.join(FEATURES)}"
    for extra in (options.extra or {}, options.apply_upgrade().extra or {}):
        if not (style := extra.get("config_style", "0")).isdecimal():
            return f"--setting=config_style={style}: give a whole number, or 0 for one JSON file"
    if features and options.adopted:
        return (
            f"the features {', '.join(sorted(features))} need agents that the harness configures: "
            "use a world that starts them"
        )
    if features != get_features(options.apply_upgrade()):
        return "--upgrade-to: one restart cannot change the features; use --setting"
    return None


def derive_gossip_key(number: int) -> bytes:
    """Return one of a fixed sequence of gossip keys, which has all three sizes. Agents start with key 0."""
    return sha256(b"gossip key %d" % number).digest()[: (32, 16, 24)[number % 3]]


def format_gossip_key(number: int) -> str:
    """Return a gossip key in base64, as the configuration and the API have it."""
    return b64encode(derive_gossip_key(number)).decode()


def build_feature_config(options: Options, home: str, gossip_key: int = 0) -> dict[str, Any]:
    """Return the configuration that turns the run's features on, for an agent whose directory is `home`."""
    features = get_features(options)
    config: dict[str, Any] = {"ports": {}}
    if "acl" in features:
        tokens = dict.fromkeys(("initial_management", "agent", "default", "replication"), MANAGEMENT_TOKEN)
        config["primary_datacenter"] = "dc1"
        config["acl"] = {
            "enabled": True,
            "default_policy": "deny",
            "enable_token_persistence": True,
            "tokens": tokens | {"agent_recovery": RECOVERY_TOKEN},
        }
    if "dns" in features:
        config["ports"]["dns"] = DNS_PORT
    if "encrypt" in features:
        config["encrypt"] = format_gossip_key(gossip_key)
    if "tls" in features:
        config["ports"]["https"] = HTTPS_PORT
        config["tls"] = {
            "defaults": {
                "ca_file": f"{home}/ca.pem",
                "cert_file": f"{home}/agent.pem",
                "key_file": f"{home}/agent-key.pem",
                "verify_incoming": True,
                "verify_outgoing": True,
            },
            "internal_rpc": {"verify_server_hostname": True},
        }
    return config


def decode_settings(extra: Mapping[str, str]) -> dict[str, Any]:
    """Convert the run's `--setting=NAME=VALUE` options to entries of the configuration file. Values that are
    valid JSON are decoded."""

    def decode_value(text: str) -> Any:
        try:
            return msgspec.json.decode(text)
        except msgspec.DecodeError:
            return text

    return {name: decode_value(text) for name, text in extra.items()}
