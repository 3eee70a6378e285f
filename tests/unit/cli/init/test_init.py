"""Tests of `raftchaos init` and `raftchaos doctor`, as run by a new user who has no cluster yet."""

import io
import json
import pwd
import re
from collections.abc import Callable
from pathlib import Path

import pytest
import yaml

from raftchaos.cli.commands.scan import plan_from_arguments
from raftchaos.cli.scan.config import DEFAULT_CONFIG
from raftchaos.common.schema.yaml_writer import as_yaml
from raftchaos.common.subprocesses.ports import free_port
from raftchaos.node.config import peer_settings, read_config
from raftchaos.onboarding.experiments import starter_experiment
from raftchaos.onboarding.project_files import write_files
from raftchaos.peer.local import plan as peer
from raftchaos.peer.local import ports
from tests.support.cli import CliResult

INIT_OPTIONS = ("--url", "127.0.0.1:1", "--max-latency-ms", "500")


@pytest.fixture(autouse=True)
def quiet_machine(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> dict[int, str]:
    """The programs that the commands see on this machine, by their ports. At first there are none."""
    programs: dict[int, str] = {}
    for module in (ports, peer):
        monkeypatch.setattr(module, "listening_programs", lambda: programs)
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path))
    return programs


class FakeTerminal(io.StringIO):
    """Standard input that claims to be a terminal and contains what the user types."""

    def isatty(self) -> bool:
        return True


def test_without_a_terminal_every_missing_option_is_named(
    raftchaos: Callable[..., CliResult], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("sys.stdin", io.StringIO())
    result = raftchaos("init", "--max-latency-ms", "5")
    assert (result.code, "to ask for --url;" in result.err) == (2, True), result.err


def test_the_generated_files_are_valid_and_not_overwritten(raftchaos: Callable[..., CliResult], tmp_path: Path) -> None:
    result = raftchaos("init", *INIT_OPTIONS, "-o", "json")
    assert result.code == 0, result.err
    assert "the service is not healthy" in result.err
    output = json.loads(result.out)
    assert raftchaos("validate", "chaos").code == 0
    assert raftchaos("run", "chaos/peer.yaml").code == 2
    original_texts = {file: Path(file).read_text() for file in output["files"]}
    second_result = raftchaos("init", *INIT_OPTIONS[:-1], "700")
    assert (second_result.code, "--force" in second_result.err) == (5, True)
    assert {file: Path(file).read_text() for file in output["files"]} == original_texts


@pytest.mark.parametrize(
    ("field", "value", "expected"),
    [
        ("latencyMs", "300ms", "milliseconds: write 300"),
        ("latencyMs", "1.5 s", "milliseconds: write 1500"),
        ("durationSeconds", "2m", "seconds: write 120"),
        ("durationSeconds", "500ms", "seconds: write 0.5"),
        ("durationSeconds", "2 days", "seconds, without the unit"),
        ("scenario", "lateny", "in the same files (did you mean latency?)"),
    ],
)
def test_one_wrong_value_is_one_line_and_the_command_to_repeat(
    raftchaos: Callable[..., CliResult], field: str, value: str, expected: str
) -> None:
    step = {"name": "slow", "scenario": "latency", "durationSeconds": 3, "parameters": {"latencyMs": 1}}
    text = re.sub(f'"{field}": [^,}}]+', f'"{field}": "{value}"', json.dumps({"steps": [step]}))
    head = "apiVersion: raftchaos.io/v1\nkind: ChaosOrchestration\nmetadata: {name: slow}"
    Path("my file.yaml").write_text(f"{head}\nspec: {text}")
    (error,) = raftchaos("run", "my file.yaml", "--wait").err.splitlines()
    assert error.startswith("error: my file.yaml:4: ")
    assert error.endswith(f"{expected}; correct the file, then run it again: `raftchaos run 'my file.yaml' --wait`")


STARTER_EXPERIMENT = "chaos/experiments/port-2-down.yaml"
RUN_COMMAND = f"raftchaos run {STARTER_EXPERIMENT}"


def write_project(raftchaos: Callable[..., CliResult]) -> None:
    """Write the files that `init` leaves after its scan has found one dependency."""
    assert raftchaos("init", *INIT_OPTIONS).code == 0
    write_files(Path("chaos"), {Path(STARTER_EXPERIMENT): as_yaml([starter_experiment("node-1", "port-2")])})


@pytest.mark.parametrize(
    ("arguments", "edit", "expected", "command"),
    [
        (f"run {STARTER_EXPERIMENT}", ("proxy:", "proxi:"), "of reset_peer (did you mean proxy?)", RUN_COMMAND),
        (f"run {STARTER_EXPERIMENT}", ("io/v1", "io/v1alpha1"), "expected raftchaos.io/v1", RUN_COMMAND),
        (f"run {STARTER_EXPERIMENT}", ("    scenario: ", "   scenario: "), "check the indentation", RUN_COMMAND),
        (f"run {STARTER_EXPERIMENT} --wiat", None, "no such option", f"{RUN_COMMAND} --wait"),
        (f"run {STARTER_EXPERIMENT} --report a.pdf", None, "'a.pdf'", "raftchaos run --help"),
        (f"run {STARTER_EXPERIMENT} --set region", None, "NAME=VALUE", "raftchaos run --help"),
        (f"rnu {STARTER_EXPERIMENT}", None, "no command 'rnu'", RUN_COMMAND),
        ("run port2-down.yml", None, "cannot be read", RUN_COMMAND),
        ("run experiments", None, "another folder", "cd chaos && raftchaos run experiments"),
        ("run nowhere/x.yaml", None, "cannot be read", "raftchaos init"),
        ("run chaos/peer.yaml", None, "contains peer settings", "raftchaos run chaos/experiments"),
        ("run", None, "missing argument", "raftchaos run --help"),
        ("init other", None, "no terminal", "raftchaos init --help"),
        ("stop", None, "no command 'stop'", "raftchaos halt"),
        ("inject latency", None, "no command 'inject'", "raftchaos fault inject latency"),
        ("fault injct latency", None, "no command 'injct'", "raftchaos fault inject latency"),
        ("halt --peer 127.0.0.1:1", None, "no peer responded", "raftchaos fault revert --all"),
        ("peer --config chaos/peer.yaml", ("name: ", "nmae: "), "unknown setting", "raftchaos peer --help"),
    ],
)
def test_a_mistake_is_one_sentence_that_ends_in_the_command_to_type(
    raftchaos: Callable[..., CliResult], arguments: str, edit: tuple[str, str] | None, expected: str, command: str
) -> None:
    write_project(raftchaos)
    if edit:
        file = Path(arguments.split()[-1])
        file.write_text(file.read_text().replace(*edit, 1))
    (error_line,) = raftchaos(*arguments.split()).err.splitlines()
    assert re.fullmatch(f"error: .*{re.escape(expected)}.*`{re.escape(command)}`", error_line)
    assert not re.search(r"[.?!][ ;]", error_line), "it is one sentence"


@pytest.mark.parametrize(("mode", "is_suggested"), [(0o755, True), (0o1777, False)])
def test_a_file_in_a_shared_folder_above_is_not_suggested(raftchaos, tmp_path, monkeypatch, mode, is_suggested):
    above = tmp_path / "above"
    (above / "project").mkdir(parents=True)
    (above / "stray.yaml").touch()
    above.chmod(mode)
    monkeypatch.chdir(above / "project")
    assert (f"cd {above} &&" in raftchaos("run", "stray.yaml").err) == is_suggested


def test_the_peer_to_start_is_that_of_the_project(
    raftchaos: Callable[..., CliResult], monkeypatch: pytest.MonkeyPatch
) -> None:
    # Ignore the peers of other tests.
    monkeypatch.setattr("raftchaos.client.endpoints.local_peers", list)
    assert raftchaos("status", "--peer", "127.0.0.1:1").err.endswith("`raftchaos peer`\n")
    assert raftchaos("init", *INIT_OPTIONS).code == 0
    assert raftchaos("status", "--peer", "127.0.0.1:1").err.endswith("`raftchaos peer --config chaos/peer.yaml`\n")


def test_several_problems_keep_a_line_each(raftchaos: Callable[..., CliResult]) -> None:
    write_project(raftchaos)
    Path(STARTER_EXPERIMENT).write_text(
        Path(STARTER_EXPERIMENT).read_text().replace("proxy:", "proxi:").replace(": 15\n", ": 15s\n")
    )
    head, *problems, hint = raftchaos("run", STARTER_EXPERIMENT).err.splitlines()
    assert (head, len(problems)) == (f"error: 2 problems in {STARTER_EXPERIMENT}", 2)
    assert hint == f"hint: correct the file, then run it again: `{RUN_COMMAND}`"


def test_repeating_init_keeps_the_existing_peer_settings(raftchaos: Callable[..., CliResult]) -> None:
    assert raftchaos("init", *INIT_OPTIONS).code == 0
    file = Path("chaos/peer.yaml")
    proxy = {"name": "cache", "listen": "127.0.0.1:10077", "upstream": "127.0.0.1:2"}
    file.write_text(yaml.safe_dump(read_config(file) | {"listen": "127.0.0.1:7999", "proxies": [proxy]}))
    assert raftchaos("init", *INIT_OPTIONS, "--force").code == 0
    config = read_config(file)
    assert config["proxies"] == [proxy]
    assert config["listen"] == "127.0.0.1:7999"


def test_init_avoids_ports_that_are_in_use(raftchaos: Callable[..., CliResult], quiet_machine: dict[int, str]) -> None:
    quiet_machine.update(dict.fromkeys((7481, 7483), ""))
    assert raftchaos("init", *INIT_OPTIONS).code == 0
    config = read_config(Path("chaos/peer.yaml"))
    assert (config["listen"], config["raft-listen"]) == ("127.0.0.1:7484", "127.0.0.1:7485")


def test_init_prompts_for_missing_options(raftchaos: Callable[..., CliResult], monkeypatch: pytest.MonkeyPatch) -> None:
    answers = ["", "/run/app.sock", "http://127.0.0.1:1/cart"]
    monkeypatch.setattr("sys.stdin", FakeTerminal("\n".join(answers) + "\n"))
    result = raftchaos("init")
    assert result.code == 0, result.err
    assert "found the Unix socket" in result.err
    spec = yaml.safe_load(Path("chaos/application.yaml").read_text())["spec"]
    assert spec["baseUrl"] + spec["requests"][0]["path"] == answers[-1]


def test_a_user_without_a_home_has_the_data_beside_the_config(
    raftchaos: Callable[..., CliResult], monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    """Many containers run as such a user."""

    def unknown_user(_: int) -> None:
        raise KeyError("uid not found")

    for variable in ("HOME", "XDG_STATE_HOME", "XDG_CONFIG_HOME"):
        monkeypatch.delenv(variable, raising=False)
    monkeypatch.setattr(pwd, "getpwuid", unknown_user)
    assert raftchaos("init", *INIT_OPTIONS).code == 0
    config = read_config(Path("chaos/peer.yaml"))
    assert peer_settings({}, config).data_dir == tmp_path / "chaos" / "data"
    Path("none.yaml").write_text(f"listen: 127.0.0.1:{free_port()}\n")
    result = raftchaos("doctor", "--config", "none.yaml")
    assert (result.code, "set the variable HOME" in result.out) == (5, True), result


def test_doctor(raftchaos: Callable[..., CliResult], tmp_path: Path) -> None:
    config = tmp_path / "peer.yaml"
    config.write_text(f"listen: 127.0.0.1:{free_port()}\nraft-listen: 127.0.0.1:{free_port()}\n")
    result = raftchaos("doctor", "--config", str(config))
    assert (result.code, "how to fix it" in result.out) == (0, True), result.out
    result = raftchaos("doctor", "--config", str(config), "--peer", "127.0.0.1:1", "-o", "json")
    assert result.code == 5
    output = json.loads(result.out)
    assert not output["usable"]
    assert [check["name"] for check in output["checks"] if check["state"] == "failed"] == ["peer 127.0.0.1:1"]


def test_a_service_without_a_command_is_pointed_to_the_scan(raftchaos: Callable[..., CliResult]) -> None:
    options = ["--url", "http://127.0.0.1:1/"]
    assert json.loads(raftchaos("init", *options, "-o", "json").out)["commands"][1] == "raftchaos scan"


@pytest.mark.parametrize("is_typed", [True, False])
def test_init_writes_nothing_if_the_command_exits(
    raftchaos: Callable[..., CliResult], monkeypatch: pytest.MonkeyPatch, is_typed: bool
) -> None:
    url = f"http://127.0.0.1:{free_port()}/"
    script = "echo $((6 * 7)); exit 3"
    monkeypatch.setattr("sys.stdin", FakeTerminal(f"'unclosed\n{script}\n{url}\n"))
    result = raftchaos("init") if is_typed else raftchaos("init", "--url", url, "--", "sh", "-c", script)
    assert (result.code, "| 42" in result.err) == (4, True), result.err
    assert not Path("chaos").exists()


def test_repeating_init_keeps_the_options_that_were_added_to_the_scan(raftchaos: Callable[..., CliResult]) -> None:
    options = ["--url", "http://127.0.0.1:1/"]
    assert raftchaos("init", *options, "--timeout", "3s").code == 0
    DEFAULT_CONFIG.write_text(DEFAULT_CONFIG.read_text() + "skip-check: isolation\n")
    assert raftchaos("init", *options, "--force").code == 0
    plan = plan_from_arguments([])
    assert (plan.settings.timeout_seconds, plan.skipped_checks) == (3, ("isolation",))


def test_init_takes_requests_as_the_scan_does(raftchaos: Callable[..., CliResult]) -> None:
    urls = ['POST 127.0.0.1:1/orders {"id": "${unique}"}', "/cart?page=2", "/notes text=a"]
    result = raftchaos("init", *(f"--url={url}" for url in urls))
    assert result.code == 0, result.err
    order, cart, note = yaml.safe_load(Path("chaos/application.yaml").read_text())["spec"]["requests"]
    assert (order["method"], order["path"], order["body"]) == ("POST", "/orders", {"id": "${unique}"})
    assert cart["path"] == "/cart?page=2"
    assert (note["method"], note["form"]) == ("POST", {"text": "a"})


@pytest.mark.parametrize(
    ("options", "expected"),
    [
        (["--allow-writes"], "only to --openapi"),
        (["--flow", "TOKEN=example ./checkout.sh"], "seems to contain a credential"),
        (["--openapi", "http://127.0.0.1:1/openapi.json?api_key=example"], "seems to contain a credential"),
        (["--openapi", "openapi.json", "--header", "X-Key: example"], "add a request with --url"),
        (["--openapi", "openapi.json", "--login", "/login"], "does not apply to --openapi"),
        (["--openapi", "openapi.json", "--user", "ann"], "--password-stdin"),
    ],
)
def test_init_refuses_flows_that_it_cannot_save_or_scan(
    raftchaos: Callable[..., CliResult], monkeypatch: pytest.MonkeyPatch, options: list[str], expected: str
) -> None:
    monkeypatch.setattr("sys.stdin", io.StringIO())
    result = raftchaos("init", *options, "--", "true")
    assert (result.code, expected in result.err) == (2, True), result.err
    assert "example" not in result.err
    assert not Path("chaos").exists()


def test_flows_whose_scan_cannot_start_are_not_saved(raftchaos: Callable[..., CliResult]) -> None:
    result = raftchaos("init", "--flow", " ", "--", "true")
    assert (result.code, "--flow is empty" in result.err) == (2, True), result.err
    assert not list(Path("chaos").iterdir())


def test_a_repeated_scan_keeps_the_settings_but_not_the_permission_to_write(
    raftchaos: Callable[..., CliResult],
) -> None:
    options = ["--url", "http://127.0.0.1:1/", "--force"]
    first = ["--openapi", "first.json", "--user", "ann", "--allow-writes", "--exclude", "/mails"]
    assert raftchaos("init", *options, *first).code == 0
    assert plan_from_arguments([], "example").allow_writes

    result = raftchaos("init", *options, "--openapi", "second.json")
    assert "leaves out what needs --allow-writes" in result.err
    plan = plan_from_arguments([], "example")
    assert (plan.openapi, plan.credentials.user, plan.allow_writes) == (Path("second.json"), "ann", False)
    assert plan.operations.excluded == ("/mails",)


def test_force_leaves_the_peers_file_alone_and_keeps_an_edited_application(raftchaos: Callable[..., CliResult]) -> None:
    write_project(raftchaos)
    files = [Path("chaos/peer.yaml"), Path("chaos/application.yaml")]
    for file in files:
        file.write_text(file.read_text() + "# mine\n")
    result = raftchaos("init", "--force", "--url", "http://127.0.0.1:1/other")
    assert all(file.read_text().endswith("# mine\n") for file in files)
    assert "/other" in Path("chaos/application.yaml.generated").read_text()
    assert "application.yaml.generated" in result.err
