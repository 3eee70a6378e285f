"""The saved settings of a scan."""

import os
import shlex
from pathlib import Path

import pytest

from raftchaos.cli.commands.scan import command, plan_from_arguments
from raftchaos.cli.scan.config import DEFAULT_CONFIG
from raftchaos.common.errors import UsageError
from raftchaos.common.subprocesses.spawn import is_replaceable_by_others
from raftchaos.onboarding.credentials import command_has_credential
from raftchaos.scan.inputs.plan import ScanPlan
from raftchaos.scan.model.roles import TableOverrides

SAVED = """
command: [uvicorn, "shop:app", --port, 8000]
openapi: http://localhost:8000/openapi.json
include: ["GET /a/*", /b]
allow-writes: true
timeout: 3s
"""


@pytest.fixture(autouse=True)
def project(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    monkeypatch.chdir(tmp_path)
    DEFAULT_CONFIG.parent.mkdir(mode=0o700)
    DEFAULT_CONFIG.touch(mode=0o600)
    DEFAULT_CONFIG.write_text(SAVED)


def test_a_bare_scan_equals_the_one_with_the_saved_options() -> None:
    typed = "--openapi http://localhost:8000/openapi.json --include 'GET /a/*' --include /b --allow-writes --timeout 3s"
    assert plan_from_arguments([]) == plan_from_arguments(shlex.split(f"{typed} -- uvicorn shop:app --port 8000"))


def test_a_typed_option_replaces_the_saved_one() -> None:
    plan = plan_from_arguments(["--timeout", "5s"])
    assert (plan.settings.timeout_seconds, plan.command[0]) == (5, "uvicorn")


@pytest.mark.parametrize("variable", ["RAFTCHAOS_DATABASE_PASSWORD", "RAFTCHAOS_DATABASE_PASSWORD_3306"])
def test_a_database_password_leaves_the_environment(variable: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv(variable, "given")
    assert plan_from_arguments([]).passwords_by_database == {variable: "given"}
    assert variable not in os.environ


def test_the_roles_of_tables_can_be_saved() -> None:
    DEFAULT_CONFIG.write_text(f"{SAVED}data-table: [visits, users.last_seen]\nlog-table: audit_*\n")
    expected = TableOverrides(data=("visits", "users.last_seen"), logs=("audit_*",))
    assert plan_from_arguments([]).settings.tables == expected
    with pytest.raises(UsageError, match="'visits' in both"):
        plan_from_arguments(["--log-table", "visits"])


def test_another_command_gets_the_settings_only_on_request() -> None:
    assert not plan_from_arguments(["--", "import-orders"]).allow_writes
    plan = plan_from_arguments(["--config", str(DEFAULT_CONFIG), "--", "import-orders"])
    assert (plan.allow_writes, plan.command) == (True, ("import-orders",))


@pytest.mark.parametrize(
    ("text", "message"),
    [
        ("timeot: 3s", "no option 'timeot'"),
        ("timeout: soon", "invalid timeout"),
        ("timeout: [1s]", "invalid timeout"),
        ("header: [Accept: text]", "in quotes"),
        ("command: npm start", "list of words"),
        ("config: other.yaml", "cannot be saved"),
        ("- timeout", "not a mapping"),
    ],
)
def test_a_mistake_names_the_file(text: str, message: str) -> None:
    DEFAULT_CONFIG.write_text(text)
    with pytest.raises(UsageError, match=f"{DEFAULT_CONFIG}.*{message}"):
        plan_from_arguments([])


def test_a_file_that_others_can_change_must_be_named() -> None:
    DEFAULT_CONFIG.chmod(0o666)
    with pytest.raises(UsageError, match="other users can change"):
        plan_from_arguments([])
    assert plan_from_arguments(["--config", str(DEFAULT_CONFIG)]).command


def test_only_the_private_group_may_write() -> None:
    DEFAULT_CONFIG.chmod(0o664)
    assert not is_replaceable_by_others(DEFAULT_CONFIG, private_gid=os.getegid())
    assert is_replaceable_by_others(DEFAULT_CONFIG, private_gid=os.getegid() + 1)


@pytest.mark.parametrize(
    ("command", "has_credential"),
    [
        ("uvicorn auth.main:app --port 8000", False),
        ("env DB=postgresql://shop@localhost:5432/shop npm start", False),
        ("sh -c 'API_TOKEN=$TOKEN npm start'", False),
        ("env DB=postgresql://shop:example@localhost/shop npm start", True),
        ("sh -c 'API_TOKEN=example npm start'", True),
        ("shop --db-password example", True),
        ("curl -H 'Authorization: Bearer example' localhost:8000", True),
        ("curl -H 'Authorization: Bearer $TOKEN' -H 'Accept: text/html' localhost:8000", False),
        ("""curl -d '{"password": "example"}' localhost:8000""", True),
        ("""curl -d '{"password": "$PASSWORD"}' localhost:8000""", False),
        ("curl -u ann:example localhost:8000", True),
        ("curl -u ann:$PASSWORD localhost:8000", False),
        ("java -Dspring.datasource.password=example -jar shop.jar", True),
    ],
)
def test_a_command_with_a_credential_is_recognized(command: str, has_credential: bool) -> None:
    assert command_has_credential(shlex.split(command)) is has_credential


def test_the_coverage_that_a_pass_needs_can_be_saved(tmp_path):
    config = tmp_path / "scan.yaml"
    config.write_text("command: [import-orders]\nmin-coverage: 20\n")
    assert plan_from_arguments(["--config", str(config)]).min_coverage == 20
    assert plan_from_arguments(["--", "import-orders"]).min_coverage == ScanPlan().min_coverage


@pytest.mark.parametrize(
    ("file", "message"),
    [("pipe", "expected a regular file"), ("scan.json", "would overwrite"), (DEFAULT_CONFIG, "would overwrite")],
)
def test_a_recording_needs_a_regular_file_of_its_own(file: str, message: str) -> None:
    os.mkfifo("pipe")
    with pytest.raises(UsageError, match=message):
        command.main([f"--record={file}", "--report=scan.json"], standalone_mode=False)
