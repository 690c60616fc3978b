"""Configuration files as people save them, and files over a limit."""

from __future__ import annotations

import pytest

from splitbrain.impl.config import BrokenConfig
from splitbrain.impl.settings.flags import UsageError
from splitbrain.impl.settings.load import load_agent_config

TEXTS = {
    "hcl": '# Büro\nnode_name = "n7"\nnode_meta {\n  motd = <<END\nhello\nEND\n}\n',
    "json": '{\n  "node_name": "n7",\n  "node_meta": {"motd": "hello\\n"}\n}\n',
}


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16", "utf-16-le", "utf-16-be"])
@pytest.mark.parametrize("form", TEXTS)
def test_encodings_and_crlf_change_nothing(form, encoding, tmp_path) -> None:
    (tmp_path / f"agent.{form}").write_text(TEXTS[form], encoding, newline="\r\n")
    config, warnings = load_agent_config(["-dev", f"-config-dir={tmp_path}"], {})
    assert (config.node_name, config.node_meta, warnings) == ("n7", {"motd": "hello\n"}, [])


def test_values_that_consul_accepts() -> None:
    empty = " ".join(f'{key} = ""' for key in ("advertise_addr", "advertise_addr_wan", "serf_lan"))
    text = f'{empty} log_level = "WARNING" addresses {{ http = "" }} retry_join = [""]'
    config, warnings = load_agent_config(["-dev", "-bind=127.0.0.2", f"-hcl={text}"], {})
    assert (config.advertise_addr, config.log_level, config.retry_join) == ("127.0.0.2", "warn", ())
    assert (config.http.addresses, warnings) == (("127.0.0.1",), [])


def test_a_template_without_a_result_is_reported() -> None:
    nothing = '{{ GetInterfaceIP "^none$" }}'
    config, warnings = load_agent_config(
        ["-dev", f"-advertise={nothing}", f"-client={nothing} 127.0.0.2"], {}
    )
    assert config.http.addresses == ("127.0.0.2",)
    assert warnings == [f"advertise_addr: {nothing} matches no address on this machine: using 127.0.0.1"]
    with pytest.raises(BrokenConfig, match=r"bind_addr: .* matches no address on this machine"):
        load_agent_config(["-dev", f"-bind={nothing}"], {})


def nested(depth: int) -> str:
    return '{"watches": ' + "[" * depth + "]" * depth + "}"


OVERSIZED = {
    "deep.json": (nested(100_000), "more than 64 levels deep"),
    "medium.json": (nested(500), "more than 64 levels deep"),
    "deep-json.hcl": (nested(100_000), "more than 64 levels deep"),
    "medium-json.hcl": (nested(500), "more than 64 levels deep"),
    "deep.hcl": ("a = " + "[" * 100_000, "more than 64 levels deep"),
    "labels.hcl": ("watches " + "a " * 5000 + "{}", "more than 64 levels deep"),
    "number.json": ('{"retry_max": ' + "9" * 100_000 + "}", "out of range"),
    "wide.json": ('{"retry_max": ' + "9" * 30 + "}", "retry_max: the number does not fit"),
    "number.hcl": ("retry_max = " + "9" * 100_000, "does not fit into 64 bits"),
    "number-json.hcl": ('{"retry_max": ' + "9" * 100_000 + "}", "does not fit into 64 bits"),
    "infinite.hcl": ("limits { rpc_rate = 1e999 }", "does not fit into 64 bits"),
    "duration.hcl": ('retry_interval = "' + "9" * 100_000 + 's"', "retry_interval"),
    "owner.hcl": ('unix_sockets { user = "' + "9" * 100_000 + '" }', "unix_sockets.user"),
    "escape.json": ('{"a\\n\\u001b[2J": 1}', "invalid config key"),
    "latin.hcl": ("\n# B\udcfcro", "line 2: the text is not UTF-8"),
}


@pytest.mark.parametrize("name", OVERSIZED)
def test_a_file_over_a_limit_gets_one_short_line(name, tmp_path) -> None:
    text, error = OVERSIZED[name]
    (tmp_path / name).write_text(text, errors="surrogateescape")
    with pytest.raises(BrokenConfig, match=error) as raised:
        load_agent_config(["-dev", f"-config-file={tmp_path / name}"], {})
    assert str(raised.value).isprintable() and len(str(raised.value)) <= 1000


def test_a_huge_number_in_a_flag_is_a_usage_error() -> None:
    with pytest.raises(UsageError, match="up to 18 digits"):
        load_agent_config(["-dev", "-http-port=" + "9" * 5000], {})
