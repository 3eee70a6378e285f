"""Tests that the scan finds the user's secrets, and masks them in any notation."""

import base64
import html
import json
import shlex
import string
from collections.abc import Callable
from pathlib import Path
from urllib.parse import quote, quote_plus

import pytest
from hypothesis import given
from hypothesis import strategies as st

from raftchaos.scan.secrets.env_files import secrets_in_env_files
from raftchaos.scan.secrets.redaction import Redactor, secrets_in, secrets_in_command

ENCODERS: dict[str, Callable[[str], str]] = {
    "plain": str,
    "JSON": json.dumps,
    "JSON of PHP": lambda text: json.dumps(text).replace("/", r"\/"),
    "JSON of Go": lambda text: json.dumps(text, ensure_ascii=False).replace("&", r"\u0026").replace("<", r"\u003c"),
    "repr": repr,
    "ascii": ascii,
    "bytes": lambda text: repr(text.encode()),
    "shell": shlex.quote,
    "bash": lambda text: text.replace("'", r"'\''"),
    "SQL": lambda text: text.replace("'", "''"),
    "CSV": lambda text: text.replace('"', '""'),
    "HTML": html.escape,
    "XML": lambda text: html.escape(text).encode("ascii", "xmlcharrefreplace").decode(),
    "URL": quote,
    "form": quote_plus,
}


@pytest.mark.parametrize("inner", ENCODERS)
def test_a_secret_is_masked_under_any_two_encodings(inner: str) -> None:
    secret = 'amber "grün" o\'clock/\\n&<%41🔑\twalrus'
    for outer, encode in ENCODERS.items():
        if (inner, outer) != ("form", "form"):  # Each of these counts as two encodings.
            masked = Redactor([secret]).known_secrets(encode(ENCODERS[inner](f"before.{secret}.after")))
            assert "before.….after" in masked, outer


@given(st.text([*string.printable, *"\0\x1bü€\u2028🔑\U0010fffd"]), st.sampled_from(list(ENCODERS)))
def test_a_secret_may_have_any_characters(middle: str, encoding: str) -> None:
    secret = f"amber{middle}walrus"
    masked = Redactor([secret]).known_secrets(ENCODERS[encoding](secret))
    assert "amber" not in masked
    assert "walrus" not in masked


def test_credentials_in_base64_and_overlapping_secrets_are_masked_whole() -> None:
    redactor = Redactor(["amber-heron", "heron-walrus"])
    assert redactor.known_secrets(f"sent {base64.b64encode(b'ann:amber-heron').decode()} twice") == "sent … twice"
    assert redactor.known_secrets("sent amber-heron-walrus twice") == "sent … twice"


@given(st.lists(st.sampled_from([*"\\%&#;xuU{}+='\"0123789adf", r"\ud83d", r"\U0010ffff", "\udc80"])).map("".join))
def test_a_text_without_secrets_stays_even_if_its_escapes_are_invalid(text: str) -> None:
    assert Redactor(["walrus"]).known_secrets(text) == text


@pytest.mark.parametrize("name", [".env", ".env.local", ".env.production.local", "dev.env"])
@pytest.mark.parametrize(
    ("content", "secret"),
    [
        ('DB_PASSWORD="amber walrus tundra"', "amber walrus tundra"),
        ("export DB_PASSWORD='amber # walrus' # a comment", "amber # walrus"),
        ("DB_PASSWORD=amber walrus\r\nDB_PASSWORD=other", "amber walrus"),
        (r'DB_PASSWORD="amber \"walrus\""', 'amber "walrus"'),
        ("DB_PASSWORD=`amber walrus`", "amber walrus"),
        ("DB_PASSWORD=walrus#comment", "walrus"),
        ("DB_PASSWORD: amber walrus", "amber walrus"),
        ('SIGNING_KEY="amber\nwalrus"', "walrus"),
        ("not a statement\nANIMAL=walrus\nDB_PASSWORD=amber-${ANIMAL}", "amber-walrus"),
        ("DSN=\"host=db password='amber walrus'\"", "amber walrus"),
        ("CHAT_WEBHOOK_URL=https://chat.example/hooks/walrus", "/hooks/walrus"),
        ("CHAT_WEBHOOK_URL=https://chat.example/hooks/amberwalrustundra", "amberwalrustundra"),
    ],
)
def test_a_secret_in_an_env_file_is_known(
    tmp_path: Path, caplog: pytest.LogCaptureFixture, name: str, content: str, secret: str
) -> None:
    (tmp_path / name).write_text(content)
    assert Redactor(secrets_in_env_files(tmp_path)).known_secrets(f"tried {secret} twice") == "tried … twice"
    assert not caplog.records


def test_placeholders_comments_and_switches_are_no_secrets(tmp_path: Path) -> None:
    (tmp_path / ".env").mkdir()  # A virtual environment.
    (tmp_path / ".env.example").write_text("DB_PASSWORD=password")
    (tmp_path / ".env.local").write_text("# the key = wrong\nAUTH_ENABLED=true\nWEBHOOK_QUEUE=orders")
    text = "wrong password for orders: true"
    assert Redactor(secrets_in_env_files(tmp_path)).known_secrets(text) == text


@pytest.mark.parametrize("options", [["--env-file=config/settings"], ["--env-file", "config/settings"]])
def test_an_env_file_that_the_command_names_is_read(tmp_path: Path, options: list[str]) -> None:
    (tmp_path / "config").mkdir()
    (tmp_path / "config/settings").write_text("API_TOKEN=walrus")
    assert "walrus" in secrets_in_env_files(tmp_path, ["node", *options, "app.js"])


@pytest.mark.parametrize(
    "arguments", [["--password", "a b walrus"], ["--password=a b walrus"], ["-c", "serve --password 'a b walrus'"]]
)
def test_a_secret_in_a_command_may_have_spaces(arguments: list[str]) -> None:
    assert Redactor(secrets_in_command(["serve", *arguments])).known_secrets("tried a b walrus") == "tried …"


def test_a_secret_within_a_json_setting_is_known() -> None:
    secrets = secrets_in({"SETTINGS": json.dumps({"user": "heron", "password": "amber walrus"})})
    assert Redactor(secrets).known_secrets("heron, amber walrus") == "heron, …"
