"""Secrets in commands, configuration files and logs."""

import pytest

from splitbrain.harness.support.secrecy.context import (
    find_marked_values,
    list_secrets,
    redact_source,
    replace_spans,
)

IN_LOGS = [
    "app:hunter2@tcp(db:3306)/shop",
    *(f"{name}=hunter2" for name in ("PGPASS", "ADMIN_PW", "API_KEYS", "DB_PASSWORD_PROD", "jwt_key")),
    "DB_PASSWORD=ab3&hunter2",
    "Cookie: a=b; sid=hunter2",
    "password=[hunter2]",
    '{"Authorization":["Token hunter2"]}',
    "nats-server --auth hunter2",
    "connecting to postgres://shop:hunter2@db/shop",
    "redis://:hunter2@db",
    "+ mysql -uroot -phunter2 shop",
    "+ redis-cli -a hunter2 ping",
    "+ redis-benchmark -a hunter2",
    "+ curl -u user:hunter2 http://db",
    "+ curl -fsSu user:hunter2 http://db",
    "+ curl -uuser:hunter2 http://db",
    "sent AUTH hunter2",
    "cannot send 'AUTH default hunter2': broken pipe",
    '1700000000.1 [0 198.18.0.1:4000] "auth" "hunter2"',
    'level=info password="a hunter2" user=shop',
    '{"msg": "login", "access_token": "hunter2"}',
    r'{"body": "{\"password\": \"hunter2\"}"}',
    "GET /sync?access_token=hunter2&since=4",
    "Authorization: Bearer hunter2",
    "server --requirepass hunter2 --port 1",
    "server '--db-password=a hunter2' --port 1",
    "PAY_KEY=hunter2 worker",
    "PGPASSWORD='a hunter2' psql",
    "CREATE USER shop IDENTIFIED BY 'hunter2';",
    "ALTER ROLE shop PASSWORD 'hunter2'",
    "-----BEGIN EC PRIVATE KEY-----\nhunter2\nhunter2\n-----END EC PRIVATE KEY-----",
]
IN_SOURCES = [
    '["CMD", "redis-cli", "-a", "hunter2"]',
    '["mysqladmin", "ping", "-phunter2"]',
    '["etcdctl", "--user", "root:hunter2"]',
    "  - --requirepass\n  - hunter2",
    "NEO4J_AUTH: neo4j/hunter2",
    "mongosh -u a -p hunter2",
    "sentinel auth-pass main hunter2",
    "user app on >hunter2",
    'tokens { initial_management = "hunter2" }',
    "<name>db.password</name><value>hunter2</value>",
    "rootpass = correct hunter2",
    'requirepass "hunter2"',
    "requirepass hunter2",
    "  POSTGRES_PASSWORD: a hunter2",
    "password: |\n  hunter2\nport: 1",
    '# password = "hunter2"',
    'env = { DB_PASSWORD = "{env:PASSWORD:-hunter2}" }',
    "      - DB_PASSWORD=${PASSWORD:-hunter2}",
    'settings = { password = ["hunter2", "hunter2b"] }',
    'command = ["server", "--token", "hunter2"]',
    '{"acl": {"tokens": {"agent": "hunter2"}}}',
    "<password>hunter2</password>",
    '<wsse:Password Type="PasswordText">hunter2</wsse:Password>',
    "curl -u admin:hunter2 http://db",
    "mariadb -u shop -phunter2 -e 'select 1'",
    "redis-cli -a hunter2 ping",
    'request = "POST /hooks/hunter2Xk29dkQ83jdLq0Zp?key=hunter2"',
]


@pytest.mark.parametrize("text", IN_LOGS + IN_SOURCES)
def test_a_secret_is_hidden(text):
    assert "hunter2" not in redact_source(text)
    assert text in IN_SOURCES or "hunter2" not in replace_spans(text, find_marked_values(text))


@pytest.mark.parametrize(
    "text",
    [
        'headers = { Authorization = "Bearer {token}" }',
        """body = '{"password": "{env:PASSWORD}", "key": "{key}"}'""",
        "POSTGRES_PASSWORD: ${PASSWORD}",
        "server --no-password --port 1 --password-file=/run/p --listen=http://198.18.0.1:2379",
        'save = { token = "access_token" }',
        "  token TEXT UNIQUE NOT NULL,",
        "# Pass --sync to make it durable",
        "PARTITION_KEY=orders psql --no-password orders --user 1000:1000",
        "proxy_pass http://backend;",
        "java org.apache.zookeeper.server.quorum.QuorumPeerMain log.0000000000000000000001",
        f"image: redis@sha256:{'a1' * 32}",
    ],
)
def test_other_text_stays(text):
    assert redact_source(text) == text


@pytest.mark.parametrize(
    "text",
    [
        "stale fencing token: 41 < 42",
        "invalid token: expired",
        "write token=7",
        "AUTH failed",
        "ERR AUTH <password> called without any password configured",
        "curl -s http://db:80/up",
    ],
)
def test_evidence_stays(text):
    assert replace_spans(text, find_marked_values(text)) == text


@pytest.mark.parametrize("text", ["PASSWORD: ${PW:-hunter2}", "requirepass hunter2 # prod"])
def test_the_value_itself_is_learned(text):
    assert "hunter2" in list_secrets(text)


@pytest.mark.parametrize(
    "text",
    [
        'env = { DB_PASSWORD = "plum" }',
        "requirepass plum",
        "mysql -pplum",
        "redis-cli -a plum ping",
        "curl -u app:plum http://db",
        "postgres://app:plum@db",
    ],
)
def test_a_short_password_is_learned(text):
    assert "plum" in list_secrets(text)


@pytest.mark.parametrize("text", ['auth = "plum"', "# password: plum"])
def test_a_short_word_that_may_be_no_password_is_not_learned(text):
    assert list_secrets(text) == []
