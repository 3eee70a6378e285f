"""Tests of the commands that need no cluster (validate, template, fault types), and of invalid input files."""

import json
import os
from pathlib import Path

import pytest
import yaml

from raftchaos.common import limits
from raftchaos.experiments.spec.templates import TEMPLATES
from raftchaos.faults.spec.registry import FAULTS

VALID_DOCUMENT = """\
apiVersion: raftchaos.io/v1
kind: ChaosOrchestration
metadata: {name: good}
spec:
  steps: [{name: test, scenario: latency}]
"""


@pytest.mark.parametrize("name", list(TEMPLATES))
def test_every_template_is_valid(raftchaos, tmp_path: Path, name: str) -> None:  # type: ignore[no-untyped-def]
    printed = raftchaos("template", name)
    assert printed.code == 0
    file = tmp_path / "experiment.yaml"
    file.write_text(printed.out)
    result = raftchaos("validate", str(file))
    assert result.code == 0, result.err
    assert "valid" in result.out


@pytest.mark.parametrize(
    ("command", "expect", "warned"),
    [
        (["pg_isready"], {}, True),
        (["redis-cli", "-h", "cache", "PING"], {}, True),
        (["redis-cli", "ping"], {"output": {"contains": "PONG"}}, False),
        (["psql", "-c", "select 1"], {}, False),
    ],
)
def test_validate_warns_of_probe_commands_that_succeed_although_logins_fail(  # type: ignore[no-untyped-def]
    raftchaos, tmp_path: Path, command: list[str], expect: object, warned: bool
) -> None:
    document = yaml.safe_load(VALID_DOCUMENT)
    probe = {"name": "up", "type": "command", "parameters": {"command": command}, "expect": expect}
    document["spec"]["steadyState"] = [probe]
    (tmp_path / "a.yaml").write_text(yaml.safe_dump(document))
    result = raftchaos("validate", str(tmp_path / "a.yaml"))
    assert (result.code, "warning: " in result.err) == (0, warned)


def test_an_unknown_template(raftchaos) -> None:  # type: ignore[no-untyped-def]
    result = raftchaos("template", "paralel")
    assert result.code == 2
    assert "parallel" in result.err


def test_validate_as_json_and_yaml(raftchaos, tmp_path: Path) -> None:  # type: ignore[no-untyped-def]
    file = tmp_path / "good.yaml"
    file.write_text(VALID_DOCUMENT)
    expected = {"file": str(file), "kind": "ChaosOrchestration", "name": "good", "valid": True}
    assert json.loads(raftchaos("validate", str(file), "-o", "json").out) == {"documents": [expected]}
    assert yaml.safe_load(raftchaos("validate", str(file), "-o", "yaml").out) == {"documents": [expected]}


@pytest.mark.parametrize(
    ("arguments", "message"),
    [
        (["ci", "--single-use"], "--single-use applies only to join tokens"),
        (["ci", "--join"], "NAME and --join cannot be used together"),
        ([], "either NAME or --join is required"),
    ],
)
def test_token_create_names_the_wrong_argument(raftchaos, arguments: list[str], message: str) -> None:  # type: ignore[no-untyped-def]
    result = raftchaos("token", "create", *arguments)
    assert result.code == 2
    assert message in result.err


def test_a_variable_of_a_file_that_has_none(raftchaos, tmp_path: Path) -> None:  # type: ignore[no-untyped-def]
    file = tmp_path / "good.yaml"
    file.write_text(VALID_DOCUMENT)
    result = raftchaos("validate", str(file), "--set", "proxy=payments")
    assert (result.code, "the files define no such variable (there are none)" in result.err) == (2, True)


def test_variables_are_set_by_the_caller_and_not_from_the_environment(
    raftchaos, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:  # type: ignore[no-untyped-def]
    file = tmp_path / "experiment.yaml"
    file.write_text(VALID_DOCUMENT + "  variables: {proxy: , ms: {fromEnvironment: SLOW_MS, default: 1}}\n")
    monkeypatch.setenv("SLOW_MS", "secret of a job")  # The files to validate may be untrusted.
    missing = raftchaos("validate", str(file)).err
    assert ("--set" in missing, "secret" in missing) == (True, False)
    assert raftchaos("validate", str(file), "--set", "proxy=payments").code == 0
    for setting, expected in (("prox=payments", "did you mean 'proxy'"), ("proxy", "NAME=VALUE")):
        result = raftchaos("validate", str(file), "--set", "proxy=payments", "--set", setting)
        assert (result.code, expected in result.err) == (2, True), result.err


def test_all_problems_of_all_files_at_once(raftchaos, tmp_path: Path) -> None:  # type: ignore[no-untyped-def]
    first = tmp_path / "first.yaml"
    second = tmp_path / "second.yaml"
    first.write_text(VALID_DOCUMENT.replace("latency", "latncy"))
    second.write_text(VALID_DOCUMENT.replace("name: test", "name: test, durationSeconds: -1").replace("good", "other"))
    result = raftchaos("validate", str(first), str(second), "-o", "json")
    assert result.code == 2
    assert f"{first}:5" in result.err
    assert f"{second}:5" in result.err
    problem = json.loads(result.out)
    assert problem["code"] == "invalid-document"
    assert len(problem["details"]["problems"]) == 2


@pytest.mark.parametrize(
    ("content", "expected"),
    [
        (b"", "empty"),
        (b"\xff\xfe\x00", "UTF-8"),
        (b"{{{", "a { that is not closed"),
        (b"kind: Nothing", "ChaosOrchestration"),
        (b"- 1\n- 2\n", "mapping"),
    ],
)
@pytest.mark.parametrize("command", ["validate", "run"])
def test_invalid_files_are_refused(raftchaos, tmp_path: Path, command: str, content: bytes, expected: str) -> None:  # type: ignore[no-untyped-def]
    file = tmp_path / "experiment.yaml"
    file.write_bytes(content)
    result = raftchaos(command, str(file))
    assert result.code == 2
    assert expected in result.err
    assert str(file) in result.err


@pytest.mark.parametrize("command", ["validate", "run"])
def test_files_that_cannot_be_read(raftchaos, tmp_path: Path, command: str) -> None:  # type: ignore[no-untyped-def]
    large = tmp_path / "large.yaml"
    with large.open("wb") as file:
        file.truncate(50 * 1024 * 1024)
    missing = tmp_path / "missing.yaml"
    result = raftchaos(command, str(large), str(missing), str(tmp_path))
    assert result.code == 2
    for path in (large, missing, tmp_path):
        assert str(path) in result.err
    assert "52,428,800" in result.err


@pytest.mark.skipif(not os.path.exists("/dev/zero"), reason="there is no /dev/zero")
def test_an_endless_device_is_read_only_up_to_the_size_limit(raftchaos) -> None:  # type: ignore[no-untyped-def]
    result = raftchaos("validate", "/dev/zero")
    assert result.code == 2
    assert f"{limits.MAX_DOCUMENT_BYTES:,}" in result.err


def test_fault_types(raftchaos) -> None:  # type: ignore[no-untyped-def]
    listed = raftchaos("fault", "types")
    assert listed.code == 0
    for name, fault in FAULTS.items():
        assert name in listed.out
        details = raftchaos("fault", "types", name)
        for field in fault.parameters.field_names():
            assert field in details.out
        data = json.loads(raftchaos("fault", "types", name, "-o", "json").out)
        assert data["type"] == name
        assert data["parameters"]


def test_an_unknown_fault(raftchaos) -> None:  # type: ignore[no-untyped-def]
    result = raftchaos("fault", "types", "latncy")
    assert result.code == 2
    assert "latency" in result.err


@pytest.mark.parametrize("command", ["status", "halt", "task list", "node list", "proxy list", "resume"])
def test_an_unreachable_cluster_gives_exit_code_3(raftchaos, command: str) -> None:  # type: ignore[no-untyped-def]
    # Port 1 is privileged, and no program listens on it.
    result = raftchaos(*command.split(), "--peer", "127.0.0.1:1", "-o", "json")
    assert result.code == 3
    assert "127.0.0.1:1" in result.err
    assert json.loads(result.out)["exitCode"] == 3


@pytest.mark.parametrize("peer", ["nothing", "127.0.0.1:", "127.0.0.1:x", "127.0.0.1:70000", ",", "::1:7480"])
def test_invalid_peer_addresses_are_refused(raftchaos, peer: str) -> None:  # type: ignore[no-untyped-def]
    result = raftchaos("status", "--peer", peer)
    assert result.code == 2
    assert result.err.startswith("error: ")


@pytest.mark.parametrize(
    ("arguments", "suggestion"),
    [
        (["ls"], "'task ls' or 'fault ls'"),
        (["stop"], "to revert every fault at once: `raftchaos halt`"),
        (["tsk"], "you may mean `raftchaos task`"),
        (["audit", "zzz"], "expected one of show"),
        (["peer", "--join"], "`raftchaos peer --help`"),
    ],
)
def test_an_unknown_command_gets_a_suggestion(raftchaos, arguments: list[str], suggestion: str) -> None:  # type: ignore[no-untyped-def]
    result = raftchaos(*arguments)
    assert (result.code, suggestion in result.err) == (2, True), result.err


def test_a_halt_that_reaches_no_peer_suggests_an_offline_revert(raftchaos) -> None:  # type: ignore[no-untyped-def]
    result = raftchaos("halt", "--peer", "127.0.0.1:1")
    assert (result.code, "`raftchaos fault revert --all`" in result.err) == (3, True), result.err
