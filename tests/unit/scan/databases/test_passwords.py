"""A password is taken only from settings that name the server and the user."""

import shlex
from collections.abc import Mapping
from pathlib import Path

import pytest

from raftchaos.proxy.results.calls import CallProtocol
from raftchaos.scan.databases.passwords import Passwords, settings_in_command
from raftchaos.scan.secrets.env_files import settings_in_env_files

POSTGRESQL = (CallProtocol.POSTGRESQL, "127.0.0.1:5432")
MYSQL = (CallProtocol.MYSQL, "127.0.0.1:3306")


def candidates(
    server: tuple[CallProtocol, str], *settings: Mapping[str, str], given: str | None = None
) -> list[str | None]:
    protocol, address = server
    passwords = Passwords(lambda: settings, {"RAFTCHAOS_DATABASE_PASSWORD_5432": given} if given else None)
    passwords.note_server("database", protocol)
    return passwords.candidates("database", [address], "app")


def settings_of(command: str) -> dict[str, str]:
    return settings_in_command(shlex.split(command))


@pytest.mark.parametrize(
    ("server", "command"),
    [
        (POSTGRESQL, "DATABASE_URL=postgres://app:p%40w@localhost/shop"),
        (POSTGRESQL, "serve postgresql+asyncpg://app:p%40w@[::1]:5432/shop?ssl=off"),
        (POSTGRESQL, "URL='jdbc:postgresql://localhost/shop?user=app&password=p%40w'"),
        (POSTGRESQL, "DSN=\"host=localhost user=app password='p@w' dbname=shop\""),
        (POSTGRESQL, "Default='Host=localhost;Port=5432;User ID=app;Password=p@w'"),
        (POSTGRESQL, "PGHOST=localhost PGUSER=app PGPASSWORD=p@w"),
        (POSTGRESQL, "SHOP_DB_HOST=localhost SHOP_DB_USERNAME=app SHOP_DB_PASS=p@w"),
        (POSTGRESQL, "serve --db-host localhost --db-user=app --db-password p@w"),
        (POSTGRESQL, "serve --host localhost --port 5432 --user app --password p@w"),
        (POSTGRESQL, "sh -ec 'DATABASE_URL=postgres://app:p%40w@localhost/shop serve'"),
        (POSTGRESQL, "java -Ddb.url=jdbc:postgresql://localhost/shop -Ddb.username=app -Ddb.password=p@w"),
        (MYSQL, "DSN='app:p@w@tcp(127.0.0.1:3306)/shop'"),
        (MYSQL, "DB_DSN='mysql:host=localhost;dbname=shop' DB_USER=app DB_PASSWORD=p@w"),
        (MYSQL, "WORDPRESS_DB_HOST=localhost:3306 WORDPRESS_DB_USER=app WORDPRESS_DB_PASSWORD=p@w"),
        ((CallProtocol.MYSQL, "db:3306"), "URL=mysql2://app:p%40w@db/shop"),
        ((CallProtocol.MYSQL, "unix:/run/mysqld/mysqld.sock"), "URL=mysql://app:p%40w@localhost/shop"),
        ((CallProtocol.POSTGRESQL, "unix:/run/pg/.s.PGSQL.5432"), "URL=postgres://app:p%40w@/shop?host=/var/run/pg"),
    ],
)
def test_settings_that_name_the_server_and_the_user_give_the_password(
    server: tuple[CallProtocol, str], command: str
) -> None:
    assert candidates(server, settings_of(command)) == ["p@w"]


@pytest.mark.parametrize(
    "command",
    [
        "DATABASE_URL=postgres://app:pw@db.example.com/shop",
        "DATABASE_URL=postgres://app:pw@localhost:5433/shop",
        "DATABASE_URL=postgres://app:pw@127.0.0.2/shop",
        "DATABASE_URL=postgres://admin:pw@localhost/shop",
        "DATABASE_URL=mysql://app:pw@localhost/shop",
        "DATABASE_URL=postgres://app:pw@localhost:port/shop",
        "BROKER_URL=amqp://app:pw@localhost",
        "PGUSER=app PGPASSWORD=pw",
        "PGHOST=localhost PGPASSWORD=pw",
        "DB_HOST=localhost DB_USER=app ADMIN_PASSWORD=pw",
        "SMTP_HOST=localhost SMTP_USER=app SMTP_PASSWORD=pw",
        "MONGODB_HOST=localhost MONGODB_USER=app MONGODB_PASSWORD=pw",
        "MYSQL_HOST=localhost MYSQL_USER=app MYSQL_PASSWORD=pw",
        "HOST=localhost PORT=5432 USER=app PWD=/home/app",
    ],
)
def test_the_password_of_another_server_or_user_is_not_taken(command: str) -> None:
    assert candidates(POSTGRESQL, settings_of(command)) == [None]


def test_the_given_password_follows_that_of_the_settings() -> None:
    settings = [{"URL": f"postgres://app:{password}@localhost"} for password in ("first", "second")]
    assert candidates(POSTGRESQL, *settings, given="given") == ["first", "given"]
    assert candidates(POSTGRESQL, *settings, given="first") == ["first"]
    assert candidates(POSTGRESQL, given="given") == ["given"]


def test_a_password_that_names_no_server_applies_only_to_a_single_one() -> None:
    passwords = Passwords(list, {"RAFTCHAOS_DATABASE_PASSWORD": "unnamed"})
    passwords.note_server("postgres", CallProtocol.POSTGRESQL)
    assert passwords.candidates("postgres", ["127.0.0.1:5432"], "app") == ["unnamed"]
    passwords.note_server("postgres-5433", CallProtocol.POSTGRESQL)
    assert passwords.candidates("postgres-5433", ["127.0.0.1:5433"], "app") == [None]


def test_a_given_password_goes_only_to_the_server_that_it_names() -> None:
    passwords = Passwords(list, {"RAFTCHAOS_DATABASE_PASSWORD_5433": "named"})
    passwords.note_server("postgres", CallProtocol.POSTGRESQL)
    assert passwords.candidates("postgres", ["127.0.0.1:5432"], "app") == [None], "it is the only server so far"
    passwords.note_server("postgres-5433", CallProtocol.POSTGRESQL)
    assert passwords.candidates("postgres-5433", ["127.0.0.1:5433"], "app") == ["named"]


@pytest.mark.parametrize(("port", "expected"), [("", [[None], [None]]), ("DB_PORT=3306", [[None], ["pw"]])])
def test_settings_that_fit_two_servers_give_neither_the_password(port: str, expected: list[list[str | None]]) -> None:
    passwords = Passwords(lambda: [settings_of(f"DB_HOST=localhost DB_USER=app DB_PASSWORD=pw {port}")], None)
    for protocol, address in (POSTGRESQL, MYSQL):
        passwords.note_server(address, protocol)
    assert [passwords.candidates(address, [address], "app") for _, address in (POSTGRESQL, MYSQL)] == expected


def test_variables_override_files_and_complete_them(tmp_path: Path) -> None:
    (tmp_path / ".env").write_text("DB_HOST=localhost\nDB_USER=app\nDB_PASSWORD=usual\n")
    (tmp_path / ".env.example").write_text("DB_PASSWORD=example\n")
    (tmp_path / ".env.ci").write_text("DB_PASSWORD=ci\n")
    assert candidates(POSTGRESQL, *settings_in_env_files(tmp_path)) == ["usual"]
    assert candidates(POSTGRESQL, *settings_in_env_files(tmp_path, ["node", "--env-file=.env.ci"])) == ["ci"]
    assert candidates(POSTGRESQL, {"DB_PASSWORD": "variable"}, *settings_in_env_files(tmp_path)) == ["variable"]
