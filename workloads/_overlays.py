"""Valid and broken configuration files for the `configuration` workload."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from random import Random
from typing import Any

from splitbrain.harness.systems.consul_api.syntax import format_file

NEEDING_RESTART: Sequence[tuple[Mapping[str, Any], str | None]] = (
    ({"retry_max": 7}, "retry_max"),
    ({"Retry_Max_WAN": 7.0}, "retry_max_wan"),
    ({"log_json": True, "log_rotate_duration": "1h30m"}, "log"),
    ({"dns_config": {"service_ttl": {"*": "1.5m"}}, "alt_domain": "other."}, "dns"),
    ({"http_config": {"response_headers": {"X-A": "b"}, "allow_write_http_from": ["10.0.0.0/8"]}}, "http"),
    ({"limits": {"kv_max_value_size": 1000}}, "kv_max_value_size"),
    ({"gossip_lan": {"gossip_nodes": 9}}, "gossip_lan"),
    ({"acl_ttl": "77s"}, "acl"),
    ({"start_join": ["[::1]:8301", "::1", "localhost:1"]}, "start_join"),
    ({"advertise_addr_wan": "[::1]"}, "advertise_addr_wan"),
    ({"telemetry": {"metrics_prefix": "other"}, "ui": True}, None),
    ({"tls": {"https": {"tls_cipher_suites": "TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256"}}}, None),
)
"""Valid changes, each with the setting that a reload must report as waiting for a restart, if any."""

_INVALID_VALUES: Mapping[str, Sequence[Any]] = {
    "retry_jion": (["a"],),
    "server": ("yes",),
    "encrypt": (5,),
    "ports": ({"server": 70000}, 5, {"htp": 1}),
    "retry_max": (-1, 1.5, 2**64),
    "session_ttl_min": ("5", "-1s", "1 day", ""),
    "log_level": ("loud",),
    "domain": ("a..b",),
    "node_meta": ({"a": 1},),
    "max_query_time": ("1h",),
    "auto_encrypt": ({"tls": True},),
    "gossip_lan": ({"probe_interval": "0s"},),
    "limits": ({"kv_max_value_size": -1}, {"request_limits": {"mode": "strict"}}),
    "unix_sockets": ({"mode": "rw"}, {"user": "root"}),
    "http_config": ({"response_headers": {"a b": "c"}}, {"allow_write_http_from": ["all"]}),
    "addresses": ({"dns": "unix:///dns"},),
    "start_join": (["a:0"], ["1.2.3"], ["a b"], ["provider=none"]),
    "watches": ([{"type": "weather"}],),
    "advertise_addr": (
        *("0.0.0.0", "host", "127.0.0.1 127.0.0.2", "{{ GetWeather }}", "{{ GetAllInterfaces }}"),
        '{{ GetAllInterfaces | shuffle | attr "address" }}',
        '{{ GetAllInterfaces | include "colour" "red" | attr "address" }}',
        '{{ GetAllInterfaces | include "name" "(" | attr "address" }}',
        '{{ GetPublicInterfaces | attr "colour" }}',
        "{{ GetPublicIP }} {{ GetPublicIPs }} 127.0.0.1 ::1",
    ),
    "tls": tuple(
        {"https": {key: value}}
        for key, value in (
            *((name, "unknown") for name in ("tls_min_version", "tls_cipher_suites")),
            *((name, path) for name in ("ca_file", "key_file") for path in ("", "missing.pem")),
        )
    ),
}
_INVALID_HCL = (
    *('a = "open', 'a = "\\q"', 'a = "${open', "a = <<END\nopen\n", "a = <END", "/* open", "a = @", "a = 09"),
    *("a {", "a b = 1", "= 1", "a", "{", "a { { } }", "a = [1 2]", "a = ]", "a = 1 a = [1]", "1 = 1"),
    *("a = " + "[" * 70, "a = " + "9" * 70, '{"a": NaN}'),
)
_INVALID_JSON = (b"{", b"[]", b'{"a": "\xff"}', b'{"a": 1,}', b'{"a":' * 70 + b"1" + b"}" * 70)


def draw_overlay(config: Mapping[str, Any], random: Random) -> dict[str, bytes]:
    """Return `config` as one overlay file, in a random syntax and encoding."""
    name = random.choice(("overlay.hcl", "overlay.hcl", "overlay.json"))
    # HCL includes JSON.
    text = format_file(name if random.random() < 0.8 else "overlay.json", config, random)
    text = text.replace("\n", random.choice(("\n", "\r\n")))
    return {name: text.encode(random.choice(("utf-8", "utf-8", "utf-8-sig", "utf-16", "utf-16-le")))}


def draw_broken_overlay(valid: Mapping[str, Any], random: Random) -> dict[str, bytes]:
    """Return overlay files that have the settings `valid`, and one mistake."""
    if random.random() < 0.6:
        key, value = random.choice([(key, one) for key, values in _INVALID_VALUES.items() for one in values])
        return draw_overlay({**valid, key: value}, random)
    files = draw_overlay(valid, random)
    if "overlay.json" in files or random.random() < 0.7:
        return files | {"overlay.hcl": random.choice(_INVALID_HCL).encode()}
    return files | {"overlay.json": random.choice(_INVALID_JSON)}
