"""The hosts in a service's variables are found, and its passwords are not."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from splitbrain.harness.worlds.outside_hosts import describe_outside_hosts, find_hosts


@pytest.mark.parametrize(
    ("name", "value", "hosts"),
    [
        ("DATABASE_URL", "postgres://app:hunter2@DB.example.com:5432/app?sslmode=require", "db.example.com"),
        ("DATABASE_URL", "postgres://app:hun/t@er#2@db.example.com/app", "db.example.com"),
        ("DATABASE_URL", "postgres://db.example.com/app?password=hun@ter2", "db.example.com"),
        ("DATABASE_URL", "postgres:///app?host=db.example.com&password=hunter2.com", "db.example.com"),
        ("SECRET_URL", "rediss://:hunter2@cache:6380/0", "cache"),
        ("MONGO", "mongodb://a:b@m1.example:27017,m2.example:27017/?replicaSet=r", "m1.example m2.example"),
        ("CLUSTER", "a=http://e1:2380,b=http://[2001:db8::1]:2380", "e1 2001:db8::1"),
        ("REGISTRY", "https://npm.example.org/@scope/name", "npm.example.org"),
        ("JDBC", "jdbc:sqlserver://sql.example:1433;user=sa;password=a@b", "sql.example"),
        ("JDBC", "jdbc:oracle:thin:scott/tiger@//ora.example:1521/x", "ora.example"),
        ("DSN", "app:hunter2@tcp(sql.example:3306)/app", "sql.example"),
        ("DSN", "host=pg user=app password='hunter2 x.com:1' port=5432", "pg"),
        ("ConnectionStrings__Main", "Server=tcp:sql.example,1433;Password=hunter2.net;", "sql.example"),
        ("ConnectionStrings__Cache", "cache.example:6380,password=hunter2,x.com", "cache.example"),
        ("JAVA_OPTS", "-Xmx1g -Ddb.host=pg -Ddb.password=a.com:1 --redis-addr cache:1", "pg cache"),
        ("CONFIG", '{"db": {"host": "pg", "password": "a.com"}, "u": "http://api"}', "api pg"),
        ("PGHOST", "shared-postgres", "shared-postgres"),
        ("KEYCLOAK_HOST", "login.example.de", "login.example.de"),
        ("SMTP_SERVER", "mail.example.de", "mail.example.de"),
        ("KAFKA_BOOTSTRAP_SERVERS", "k1:9092, k2:9092", "k1 k2"),
        ("VOTERS", "1@k1.example:9093", "k1.example"),
        ("PRIMARY", "192.0.2.7", "192.0.2.7"),
        ("DB", "shop.rds.example.com", "shop.rds.example.com"),
        ("API", "http://host.docker.internal:8080", "host.docker.internal"),
        ("DATABASE_URL", "postgres://app:p@ssw0rd&x=1@db.example.com/app", "db.example.com"),
        ("DATABASE_URL", "postgres://app:hun;ter=2@db.example.com/app", "db.example.com"),
        ("DSN", "app:a,hunter2.com,b@tcp(sql.example:3306)/app", "sql.example"),
        ("DSN", "app:hunter2@db.example:5432/app", "db.example"),
        ("CONVERSION_DB", "postgres://db.example.com/app", "db.example.com"),
        ("DB_HOST", "c9akciq32z7hd4xk1b.rds.example.com", "c9akciq32z7hd4xk1b.rds.example.com"),
        ("NOTIFY_URL", "pbul://o.aaaa1111bbbb2222cccc3333", ""),
        ("NOTIFY_URL", "pushover://app:hunter2@aaaa1111BBBB2222cccc3333", ""),
        ("NODE_JWT", "eyJhbGciOi.eyJzdWIiOiIx.signature", ""),
        ("DB_SERVER_PW", "hunter.two", ""),
        ("VAPID_SUBJECT", "mailto:ann@example.com", ""),
        ("RABBITMQ_DEFAULT_VHOST", "shop", ""),
        ("DB_PASSWORD", "hunter2.com:1234", ""),
        ("REDIS_ARGS", "--requirepass hunter2.com", ""),
        ("API_KEY", "a=hunter2.com", ""),
        ("LISTEN_ADDR", "0.0.0.0:8080", ""),
        ("URLS", "http://localhost:1,http://127.0.0.1,http://[::1]:2,http://a.localhost,http://+:80", ""),
        ("DATABASE_URL", "sqlite://data.db", ""),
        ("PGHOST", "/run/postgresql", ""),
        ("ALLOWED_HOSTS", "shop.example.com", ""),
        ("IMAGE", "postgres:16", ""),
        ("USER", "1000:1000", ""),
        ("NODE_ENV", "production", ""),
        ("SETTINGS", "shop.settings", ""),
        ("APP_VERSION", "1.2.3.4", ""),
        ("EMAIL_ADDRESS", "ann@example.com", ""),
    ],
)
def test_hosts_are_found_in_the_usual_forms(name, value, hosts):
    assert find_hosts(name, value) == hosts.split()


@given(st.text("az09.:/@#%,!$'()*+-_", min_size=1) | st.from_regex(r"a[az0.:@&;=]*", fullmatch=True))
def test_no_part_of_a_password_in_a_url_is_taken_for_a_host(password):
    if "://" not in f":{password}":
        assert find_hosts("DATABASE_URL", f"postgres://app:{password}@db:5432/app") == ["db"]


def test_a_warning_names_the_host_and_its_variables():
    variables = {"A_URL": "amqp://u:hunter2@mq.example", "MQ_HOST": "mq.example", "DB_HOST": "db", "X": None}
    (opened,), (closed,) = (
        describe_outside_hosts("api", variables, {"db"}.__contains__, is_closed=one) for one in (False, True)
    )
    assert opened.startswith("api names the outside host mq.example in A_URL, MQ_HOST: egress is allowed")
    assert closed.endswith("cannot be reached without --egress=allow")
