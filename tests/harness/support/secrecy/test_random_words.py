"""One rule hides secrets in logs, errors and scripted calls, and leaves a proof readable."""

import base64
import json
import random
import string
import uuid

import pytest

from splitbrain.harness.store.history_words import OwnWords
from splitbrain.harness.support.secrecy import Secrets, context

ALPHANUMERIC = string.ascii_letters + string.digits


def draw_word(draw, alphabet, length):
    return "".join(draw.choices(alphabet, k=length))


FORMS = {
    "new prefix": lambda draw: "acme_live_" + draw_word(draw, ALPHANUMERIC, 32),
    "GitHub's app": lambda draw: "ghs_15368_eyJhbGciOiJFUzI1NiJ9." + draw_word(draw, ALPHANUMERIC, 60),
    "Google's service": lambda draw: "ya29.c.c0" + draw_word(draw, ALPHANUMERIC + "-_", 80),
    "hexadecimal": lambda draw: draw.randbytes(16).hex(),
    "base64": lambda draw: base64.b64encode(draw.randbytes(30)).decode(),
    "base64url": lambda draw: base64.urlsafe_b64encode(draw.randbytes(32)).decode(),
    "base32": lambda draw: base64.b32encode(draw.randbytes(25)).decode(),
    "letters": lambda draw: draw_word(draw, string.ascii_letters, 40),
    "UUID": lambda draw: str(uuid.UUID(bytes=draw.randbytes(16))),
    "prefixed UUID": lambda draw: f"tok_{uuid.UUID(bytes=draw.randbytes(16))}",
    "UUID in a URL": lambda draw: f"https://ping.test/{uuid.UUID(bytes=draw.randbytes(16))}",
    "typed by hand": lambda draw: "sk_abcdefghij0123456789ABCD",
    "in a path": lambda draw: "https://hooks.test/services/" + draw_word(draw, ALPHANUMERIC, 24),
}


@pytest.mark.parametrize("form", FORMS)
def test_a_random_word_is_hidden_whoever_has_issued_it(form):
    draw = random.Random(1)
    tokens = [FORMS[form](draw) for _ in range(200)]
    shown = Secrets().hide_output("\n".join(f"upstream rejected {token}, giving up" for token in tokens))
    assert [token for token in tokens if token[-12:] in shown] == []


@pytest.mark.parametrize(
    "text",
    [
        "GET /keys/x?page=2&sig=Hunter-2x&key=Hunter-2x",
        "404 Client Error for url: http://127.0.0.1:4000/y?key=Hunter-2x",
        "auth('default', 'Hunter-2x')",
        "login with password Hunter-2x failed",
        "sent AUTH app Hunter-2x",
        "ran redis-cli -a Hunter-2x ping",
    ],
)
def test_the_rules_of_system_files_hold_for_calls_and_logs(text):
    assert "Hunter" not in Secrets().hide_output(text)
    assert "Hunter-2x" in context.list_request_secrets(text)


@pytest.mark.parametrize(
    "text",
    [
        "8e9e05c52164694d became leader at term 2",
        'node_id="7c03e1d2-9b4a-4f6e-8a1c-2d5f7b9e0a3c" joined',
        "leader is 7c03e1d2-9b4a-4f6e-8a1c-2d5f7b9e0a3c: term 5",
        "votes for 7c03e1d2-9b4a-4f6e-8a1c-2d5f7b9e0a3c: term 5",
        "Node 07c37dfeb235213a872192d90877d0cd55635b91 is failing",
        "GET /get?key=order-17 and ?key=k1",
        "at org.apache.zookeeper.server.quorum.QuorumPeerMain.initializeAndRun(QuorumPeerMain.java:137)",
        "getOrSetKeyInMap(Utf8ToUtf16Converter@1a2b3c4d) at 0x00007f3a2c001230",
        "/tmp/pytest-of-me/pytest-12/store/register-partition/20270105T184444/nodes/n1/data/log.0000000001",
        "/usr/lib/x86_64-linux-gnu/libpython3.11.so partition-n1-n2-n3-n4-n5 KAFKA_LOG4J_ROOT_LOGLEVEL",
        "web-7d4b9c8f6d-x2k9p restarted; ERR_HTTP2_STREAM_ERROR; TLS_AES_128_GCM_SHA256",
        "/tmp/job-7c03e1d2-9b4a-4f6e-8a1c-2d5f7b9e0a3c.sock",
    ],
)
def test_names_paths_and_the_ids_of_nodes_stay(text):
    assert Secrets().hide_output(text) == text


def test_a_marked_phrase_or_number_is_hidden_as_a_whole():
    text = 'passphrase: correct horse battery staple, {"otp":"493817"}, spin=1234'
    assert Secrets().hide_output(text) == 'passphrase: (hidden), {"otp":"(hidden)"}, spin=1234'


def test_a_historys_own_values_stay_but_not_what_it_only_quotes(tmp_path):
    key, value, written, quoted, sent = (FORMS["hexadecimal"](random.Random(seed)) for seed in range(5))
    events = [
        {"f": "write", "key": key, "value": [value], "error": f"rejected {quoted}"},
        {"f": "script-call", "value": {"operation": {"f": "write", "key": "x", "value": written}}},
        {"f": "script-call", "value": {"operation": {"f": "charge", "key": sent}}},
    ]
    (tmp_path / "history.jsonl").write_text("\n".join(map(json.dumps, events)))
    secrets = Secrets()
    secrets.own_words = OwnWords(tmp_path)
    own = f"{key} {value} {written}"
    assert secrets.hide_output(f"{own} {quoted} {sent}") == f"{own} (hidden) (hidden)"


def test_each_distinctive_value_of_a_dotenv_file_is_a_secret():
    text = (
        'export A=tangerine # fruit\nB=\'open sesame\'\nC="a\\"quote"\nURL=db://me:swordfish@db\nPORT=8080\n'
    )
    secrets = Secrets(context.list_dotenv_secrets(text))
    assert secrets.hide_values('tangerine open sesame a"quote swordfish 8080') == "(hidden) " * 4 + "8080"
