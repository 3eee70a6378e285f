"""Tests that a repeated command forgets nothing, for every option of every command that writes a folder."""

import contextlib
import grp
import os
import re
import shlex
import shutil
import stat
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field
from itertools import chain
from pathlib import Path
from typing import Final

import click
import pytest
from msgspec.structs import replace

from raftchaos.cli.commands import dashboards, init
from raftchaos.cli.init import all_services, service
from raftchaos.cli.passwords import PASSWORD_VARIABLE
from raftchaos.cli.remembered_options import NotKept, RememberingCommand, Setting, option_name
from raftchaos.cluster.state_machine.commands import TrustAuthority
from raftchaos.common.errors import Refused
from raftchaos.common.system import portability
from raftchaos.onboarding import application
from tests.support.cli import AsyncCliRunner, CliResult
from tests.support.fakes.fake_peer import ServedPeers
from tests.support.init_projects import Cluster
from tests.support.service_maps import map_of_links
from tests.support.services.order_service import API_TOKEN, PASSWORD, USER, order_service
from tests.support.tls.server_certificates import write_certificate

COMMANDS: Final = {"init": init.command, "export": dashboards.export_command}
SCAN: Final = "init --force --url ORIGIN/login"
SERVICE: Final = "init --force --service shop --allow restartDependency"
PAGES: Final = f"{SERVICE} --url ORIGIN/login"
ALL: Final = "init --all"
APPLICATION_EXAMPLES: Final = [
    "--url 'POST ORIGIN/notes text=a' --status 4xx",
    "--header 'X-Tenant: a'",
    f"--header 'Authorization: Bearer {API_TOKEN}'",
    f"--user {USER}",
    f"--login /login --user {USER}",
    "--ca-file ca.pem",
    "--status 2xx",
    "--max-latency-ms 700",
]
AUDIT: Final = "'POST http://shop.example/orders name={record}' /orders/{record}"
INIT_EXAMPLES: Final = [
    *((command, example) for command in (SCAN, PAGES) for example in APPLICATION_EXAMPLES),
    (SCAN, "-- shop --port 8080"),
    (SCAN, "--compose shop --compose-options '-p dev'"),
    (SCAN, "--flow ./buy"),
    (SCAN, "--openapi api.json --include /a --exclude /b --user ann"),
    (SCAN, "--timeout 3s"),
    (f"{SCAN} --compose shop", "--start-timeout 2m"),
    (SERVICE, "--url ORIGIN/login"),
    (SERVICE, "--steady-state errors"),
    (SERVICE, "--optional db"),
    (SERVICE, "--http db"),
    (SERVICE, "--restart-command db restart-db"),
    (SERVICE, "--dns-name db db.example"),
    (SERVICE, f"--audit {AUDIT}"),
    (ALL, "--url shop=ORIGIN/login"),
    (ALL, "--url ORIGIN/login"),
    (ALL, f"--audit {AUDIT}"),
    (ALL, "--optional db"),
    (ALL, "--optional shop=db"),
    (ALL, f"--audit shop={AUDIT}"),
    (ALL, "--http shop=db"),
    (ALL, "--restart-command shop=db restart-db"),
    (ALL, "--dns-name shop=db db.example"),
    *((f"{ALL} --url shop=ORIGIN/login", example) for example in APPLICATION_EXAMPLES[1:]),
    (SERVICE, "--seconds 7"),
    *((command, "--outage-seconds 9") for command in (SERVICE, ALL)),
]
"""Each is a command, and settings that change its result."""
GROUP: Final = grp.getgrgid(os.getegid()).gr_name
EXPORT_EXAMPLES: Final = [f"--group {GROUP}", "--dns-name peers.example:7480", "--runbooks https://wiki.example/a.md"]
CONSENT_EXAMPLES: Final = [
    ("init --force --service shop", "--allow restartDependency"),
    (f"{SCAN} --openapi api.json", "--allow-writes"),
    (f"{SCAN} --compose shop", "--allow-host db.example"),
    (f"{SCAN} --compose shop", "--allow-traffic mail.example:25"),
]
SCAN_BEGAN: Final = "the scan would begin"
RELEASED_PROJECTS: Final = sorted(Path(__file__).parents[2].glob("data/*/project/chaos"))


def names_in(example: str) -> list[str]:
    if example.startswith("-- "):
        return ["command"]
    return [word.removeprefix("--") for word in shlex.split(example) if word.startswith("--")]


def forgetting(example: str) -> str:
    return " ".join(f"--forget {name}" for name in names_in(example))


def described_files(folder: Path) -> dict[Path, object]:
    """Return the mode and the content of the files on which the options have an effect."""
    ignored = ("init.yaml", "export.yaml", "peer.yaml")
    files = [file for file in folder.rglob("*") if file.suffix in (".yaml", ".yml") and file.name not in ignored]
    return {file: (stat.S_IMODE(file.stat().st_mode), file.read_text()) for file in files}


@dataclass
class Project:
    """A folder for `init`, with a real application. The cluster and the scan are stand-ins."""

    raftchaos: Callable[..., CliResult]
    origin: str
    cluster: Cluster = field(default_factory=Cluster)

    def run(self, command: str, code: int = 0) -> CliResult:
        result = self.raftchaos(*shlex.split(command.replace("ORIGIN", self.origin)))
        assert result.code == code or SCAN_BEGAN in result.err, result.err
        texts = [result.out, result.err, *(file.read_text() for file in Path("chaos").rglob("*") if file.is_file())]
        assert not any(secret in text for secret in (PASSWORD, API_TOKEN) for text in texts)
        return result

    def outcome(self, command: str) -> object:
        self.run(command)
        files = described_files(Path("chaos"))
        if "application.yaml" not in str(files.values()):  # A file that nothing uses has no effect.
            files = {file: content for file, content in files.items() if file.name != "application.yaml"}
        return self.cluster.watched_seconds, files

    def experiment(self, name: str = "slow") -> str:
        (file,) = Path("chaos").rglob(f"*-shop-db-{name}.yaml")
        return file.read_text()


@pytest.fixture
def project(raftchaos: Callable[..., CliResult], monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> Iterator[Project]:
    def stop_before_scan(*_: object) -> None:
        raise Refused(SCAN_BEGAN)

    monkeypatch.chdir(tmp_path)
    Path(write_certificate(tmp_path)[0]).rename("ca.pem")
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path / "state"))
    monkeypatch.setenv(PASSWORD_VARIABLE, PASSWORD)
    monkeypatch.setattr(portability, "tcp_connections", list)
    monkeypatch.setattr(application, "latency_limit_ms", lambda _: 1100)
    monkeypatch.setattr(init, "service_running", lambda *_: contextlib.nullcontext())
    monkeypatch.setattr(init, "plan_from_arguments", stop_before_scan)
    with order_service() as server:
        project = Project(raftchaos, server.url)
        project.cluster.serve(monkeypatch)
        yield project


@pytest.mark.parametrize("name", COMMANDS)
def test_every_option_has_a_rule_and_every_stored_one_an_example(name: str) -> None:
    command = COMMANDS[name]
    assert isinstance(command, RememberingCommand)
    options = {option_name(parameter) for parameter in command.params if isinstance(parameter, click.Option)}
    assert options - {"forget"} == command.rules.keys() - {"command"}

    settings = [example for _, example in INIT_EXAMPLES] if name == "init" else EXPORT_EXAMPLES
    consents = [example for _, example in CONSENT_EXAMPLES] if name == "init" else []
    rules = command.rules.items()
    assert {option for option, rule in rules if isinstance(rule, Setting)} == {*chain(*map(names_in, settings))}
    assert {option for option, rule in rules if rule is NotKept.CONSENT} == {*chain(*map(names_in, consents))}


@pytest.mark.parametrize(("command", "example"), INIT_EXAMPLES)
def test_a_setting_of_init_applies_until_it_is_forgotten(
    project: Project, monkeypatch: pytest.MonkeyPatch, command: str, example: str
) -> None:
    without = project.outcome(command)
    shutil.rmtree("chaos")
    given = project.outcome(f"{command} {example}")
    assert given != without
    if "--openapi" not in example:  # Only the password of a document is not stored.
        monkeypatch.delenv(PASSWORD_VARIABLE)
    assert project.outcome(command) == given
    assert project.outcome(re.sub(" --url (shop=)?ORIGIN/login", "", command)) == given
    assert project.outcome(f"{command} {forgetting(example)}") == without
    assert project.outcome(command) == without


@pytest.mark.parametrize(("command", "example"), CONSENT_EXAMPLES)
def test_a_consent_is_not_kept_and_its_end_is_named_once(project: Project, command: str, example: str) -> None:
    without = project.outcome(command)
    assert project.outcome(f"{command} {example}") != without
    assert "opt-in is not kept" not in project.run(f"{command} {example}").err
    assert f"{example}. You can give it again" in project.run(command).err
    assert "opt-in is not kept" not in project.run(command).err
    assert project.outcome(command) == without


@pytest.mark.parametrize("example", EXPORT_EXAMPLES)
@pytest.mark.parametrize("is_from_0_5", [False, True])
async def test_a_setting_of_an_export_applies_until_it_is_forgotten(
    ask: AsyncCliRunner, served: ServedPeers, tmp_path: Path, example: str, is_from_0_5: bool
) -> None:
    served.log.append(TrustAuthority("a" * 64, "pem"))
    folder = tmp_path / "monitoring"

    async def outcome(options: str = "") -> object:
        result = await ask("dashboards", "export", str(folder), *options.split())
        assert result.code == 0, result.err
        return described_files(folder), (folder / "prometheus" / "raftchaos-token").stat().st_mode

    without = await outcome()
    given = await outcome(example)
    assert given != without
    if is_from_0_5:
        (folder / "export.yaml").unlink()
    assert await outcome("--no-job") == given
    assert await outcome() == given
    assert await outcome(forgetting(example)) == without
    assert await outcome() == without


def test_values_add_up_and_one_for_the_same_subject_is_replaced(project: Project) -> None:
    project.run(f"{PAGES} --header 'X-Tenant: a' --header 'X-Zone: b' --dns-name db old.example")
    result = project.run(f"{SERVICE} --url /login?page=2 --header 'x-tenant: c' --dns-name db new.example")
    assert "until you name them in --forget: url, header\n" in result.err
    spec = application.read_application_spec(Path("chaos/application.yaml"))
    assert [request["path"] for request in spec["requests"]] == ["/login", "/login?page=2"]
    assert spec["headers"] == {"X-Zone": "b", "x-tenant": "c"}
    assert "old.example" not in str(described_files(Path("chaos")))


@pytest.mark.parametrize(
    ("first", "second"),
    [
        (PAGES, f"{SERVICE} --url "),
        (SCAN, "init --force --url "),
        (f"{ALL} --url shop=ORIGIN/login", f"{ALL} --url shop="),
    ],
)
def test_a_path_replaces_the_only_request_that_had_a_host(project: Project, first: str, second: str) -> None:
    given = project.outcome(first)
    assert project.outcome(f"{second}/login") == given


@pytest.mark.parametrize("command", [SERVICE, SCAN])
def test_a_mistake_in_the_application_loses_no_setting(project: Project, command: str) -> None:
    given = project.outcome(f"{command} --url ORIGIN/login?page=2 --user {USER} --status 2xx")
    file = Path("chaos/application.yaml")
    text = file.read_text()
    file.write_text(text.replace("requests:", "reqests:"))
    assert "--forget url" in project.run(command, code=2).err
    file.write_text(text)
    assert project.outcome(command) == given

    file.write_text("")
    project.run(f"{command} --forget url")


def test_a_second_audit_is_not_dropped_in_silence(project: Project) -> None:
    assert "twice" in project.run(f"{SERVICE} --audit {AUDIT} --audit {AUDIT.replace('orders', 'mails')}", code=2).err


@pytest.mark.parametrize(
    ("example", "forgotten"),
    [("--compose shop --compose-options '-p dev'", "compose"), ("--openapi a.json --exclude /b --user ann", "openapi")],
)
def test_the_settings_that_depend_on_a_forgotten_one_are_named(project: Project, example: str, forgotten: str) -> None:
    without = project.outcome(SCAN)
    project.run(f"{SCAN} {example}")
    advice = re.findall(
        r"--forget [\w-]+", project.run(f"{SCAN} --forget {forgotten}", code=2).err.partition("error:")[2]
    )
    assert project.outcome(f"{SCAN} --forget {forgotten} {' '.join(advice)}") == without


@pytest.mark.parametrize("credential", [f"--header 'Authorization: Bearer {API_TOKEN}'", f"--user {USER}"])
def test_a_missing_secret_is_asked_for_only_to_change_the_application(
    project: Project, monkeypatch: pytest.MonkeyPatch, credential: str
) -> None:
    given = project.outcome(f"{PAGES} {credential}")
    shutil.rmtree("state")
    monkeypatch.delenv(PASSWORD_VARIABLE)
    assert project.outcome(SERVICE) == given
    project.run(f"{SERVICE} --url /login?page=2", code=2)
    assert project.outcome(SERVICE) == given


def test_a_stored_secret_is_not_sent_to_another_address(project: Project) -> None:
    project.run(f"{PAGES} --header 'Authorization: Bearer {API_TOKEN}'")
    with order_service() as other:
        result = project.run(f"{SERVICE} --forget url --url {other.url}/login", code=2)
    assert "--forget header" in result.err


def test_a_service_has_its_settings_under_every_name(project: Project) -> None:
    service_map = map_of_links("shop db")
    services = [replace(each, aliases=(f"{each.name}.service",)) for each in service_map.services]
    project.cluster.service_map = replace(service_map, services=tuple(services))
    project.run(f"{PAGES} --optional db")
    project.run(f"init --force --service shop.service --audit {AUDIT} --url ORIGIN/login?page=2")
    assert ("keep working" in project.experiment(), "audited jobs" in project.experiment()) == (True, True)
    assert len(application.read_application_spec(Path("chaos/application.yaml"))["requests"]) == 2


def test_an_earlier_setting_outlasts_a_run_in_which_its_dependency_is_idle(project: Project) -> None:
    project.run(f"{SERVICE} --optional db")
    project.cluster.service_map = map_of_links("shop cache")
    project.run(SERVICE)
    project.cluster.service_map = map_of_links("shop db")
    project.run(SERVICE)
    assert "keep working" in project.experiment()


@pytest.mark.parametrize("folder", RELEASED_PROJECTS, ids=lambda folder: folder.parts[-3])
def test_a_folder_of_a_release_keeps_its_settings(project: Project, folder: Path) -> None:
    shutil.copytree(folder, "chaos")
    project.cluster.service_map = map_of_links("shop cache")
    project.run("init chaos/shop --force --service shop")
    assert "keep working" in Path("chaos/shop/experiments/1-shop-cache-slow.yaml").read_text()


def test_all_entries_that_0_5_has_stored_still_apply(project: Project) -> None:
    options = "--steady-state errors --http db --restart-command db again --dns-name db db.example --outage-seconds 9"
    given = project.outcome(f"{PAGES} {options} --audit {AUDIT} --user {USER} --status 2xx --max-latency-ms 700")
    Path("chaos/init.yaml").write_text(
        """
        shop:
          pages: true
          audit:
            name: audited jobs
            method: POST
            url: http://shop.example/orders
            headers: {Content-Type: application/x-www-form-urlencoded}
            body: name={record}
            requestsPerSecond: 1
            audit: {read: 'http://shop.example/orders/{record}'}
          objectives: [errors]
          http: [db]
          restartCommands: {db: again}
          dnsNames: {db: db.example}
          outageSeconds: 9
        """
    )
    assert project.outcome(PAGES) == given


@pytest.mark.parametrize(("first", "later"), [(PAGES, SERVICE), (f"{ALL} --url shop=ORIGIN/login", ALL)])
def test_a_kept_application_keeps_the_address_of_its_instance(
    project: Project, monkeypatch: pytest.MonkeyPatch, first: str, later: str
) -> None:
    async def find_instance(*_: object) -> object:
        return {"url": "http://127.0.0.1:81", "headers": {"Host": "shop"}}

    with monkeypatch.context() as patch:
        for command in (all_services, service):
            patch.setattr(command, "find_instance_parameters", find_instance)
        project.run(first)
    project.run(f"{later} --optional db")
    assert "127.0.0.1:81" in str(described_files(Path("chaos")))


def test_a_saved_command_that_others_can_change_is_not_started(project: Project) -> None:
    project.run(f"{SCAN} -- shop")
    Path("chaos/scan.yaml").chmod(0o666)
    assert "other users can change" in project.run(SCAN, code=2).err


@pytest.mark.parametrize(
    ("stored", "options", "expected"),
    [
        ("{}", "--forget optinal", "optional"),
        ("{}", "--forget allow", "expected the name of a setting"),
        ("[shop]", "", "not a mapping"),
        ("shop: {optinal: db}", "", "no setting 'optinal'"),
        ("shop: {seconds: soon}", "", "invalid seconds"),
        ("shop: {dns-name: db}", "", "invalid dns-name"),
    ],
)
def test_bad_input_changes_nothing(project: Project, stored: str, options: str, expected: str) -> None:
    Path("chaos").mkdir()
    Path("chaos/init.yaml").write_text(stored)
    assert expected in project.run(f"{SERVICE} {options}", code=2).err
    assert [file.read_text() for file in Path("chaos").iterdir()] == [stored]
