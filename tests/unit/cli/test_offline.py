"""Commands that need no cluster: validate, template, fault types; and files that are no documents."""

from __future__ import annotations

import json
import os
from pathlib import Path

import pytest
import yaml

from raftchaos import limits
from raftchaos.model.faults.catalog import FAULTS
from raftchaos.model.templates import TEMPLATES

GOOD = """\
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
    done = raftchaos("validate", str(file))
    assert done.code == 0, done.err
    assert "valid" in done.out


@pytest.mark.parametrize(
    ("command", "expect", "warned"),
    [
        (["pg_isready"], {}, True),
        (["redis-cli", "-h", "cache", "PING"], {}, True),
        (["redis-cli", "ping"], {"output": {"contains": "PONG"}}, False),
        (["psql", "-c", "select 1"], {}, False),
    ],
)
def test_commands_that_succeed_while_nobody_can_log_in(  # type: ignore[no-untyped-def]
    raftchaos, tmp_path: Path, command: list[str], expect: object, warned: bool
) -> None:
    document = yaml.safe_load(GOOD)
    probe = {"name": "up", "type": "command", "parameters": {"command": command}, "expect": expect}
    document["spec"]["steadyState"] = [probe]
    (tmp_path / "a.yaml").write_text(yaml.safe_dump(document))
    done = raftchaos("validate", str(tmp_path / "a.yaml"))
    assert (done.code, "warning: " in done.err) == (0, warned)


def test_an_unknown_template(raftchaos) -> None:  # type: ignore[no-untyped-def]
    done = raftchaos("template", "paralel")
    assert done.code == 2
    assert "parallel" in done.err


def test_validate_as_json_and_yaml(raftchaos, tmp_path: Path) -> None:  # type: ignore[no-untyped-def]
    file = tmp_path / "good.yaml"
    file.write_text(GOOD)
    expected = {"file": str(file), "kind": "ChaosOrchestration", "name": "good", "valid": True}
    assert json.loads(raftchaos("validate", str(file), "-o", "json").out) == {"documents": [expected]}
    assert yaml.safe_load(raftchaos("validate", str(file), "-o", "yaml").out) == {"documents": [expected]}


@pytest.mark.parametrize(
    ("arguments", "message"),
    [
        (["ci", "--single"], "--single applies only to join tokens"),
        (["ci", "--join"], "NAME and --join cannot be used together"),
        ([], "either NAME or --join is required"),
    ],
)
def test_token_create_names_the_wrong_argument(raftchaos, arguments: list[str], message: str) -> None:  # type: ignore[no-untyped-def]
    done = raftchaos("token", "create", *arguments)
    assert done.code == 2
    assert message in done.err


def test_a_variable_of_a_file_that_has_none(raftchaos, tmp_path: Path) -> None:  # type: ignore[no-untyped-def]
    file = tmp_path / "good.yaml"
    file.write_text(GOOD)
    done = raftchaos("validate", str(file), "--set", "proxy=payments")
    assert (done.code, "the files define no such variable (there are none)" in done.err) == (2, True)


def test_variables_are_set_by_whoever_calls(raftchaos, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:  # type: ignore[no-untyped-def]
    file = tmp_path / "experiment.yaml"
    file.write_text(GOOD + "  variables: {proxy: , ms: {fromEnvironment: SLOW_MS, default: 1}}\n")
    monkeypatch.setenv("SLOW_MS", "secret of a job")  # files to validate may be those of strangers
    missing = raftchaos("validate", str(file)).err
    assert ("--set" in missing, "secret" in missing) == (True, False)
    assert raftchaos("validate", str(file), "--set", "proxy=payments").code == 0
    for wrong, told in (("prox=payments", "did you mean 'proxy'"), ("proxy", "NAME=VALUE")):
        done = raftchaos("validate", str(file), "--set", "proxy=payments", "--set", wrong)
        assert (done.code, told in done.err) == (2, True), done.err


def test_all_problems_of_all_files_at_once(raftchaos, tmp_path: Path) -> None:  # type: ignore[no-untyped-def]
    first = tmp_path / "first.yaml"
    second = tmp_path / "second.yaml"
    first.write_text(GOOD.replace("latency", "latncy"))
    second.write_text(GOOD.replace("name: test", "name: test, durationSeconds: -1").replace("good", "other"))
    done = raftchaos("validate", str(first), str(second), "-o", "json")
    assert done.code == 2
    assert f"{first}:5" in done.err
    assert f"{second}:5" in done.err
    problem = json.loads(done.out)
    assert problem["code"] == "invalid-document"
    assert len(problem["details"]["problems"]) == 2


@pytest.mark.parametrize(
    ("content", "words"),
    [
        (b"", "empty"),
        (b"\xff\xfe\x00", "UTF-8"),
        (b"{{{", "YAML"),
        (b"kind: Nothing", "ChaosOrchestration"),
        (b"- 1\n- 2\n", "mapping"),
    ],
)
@pytest.mark.parametrize("command", ["validate", "run"])
def test_files_that_are_no_documents(raftchaos, tmp_path: Path, command: str, content: bytes, words: str) -> None:  # type: ignore[no-untyped-def]
    file = tmp_path / "experiment.yaml"
    file.write_bytes(content)
    done = raftchaos(command, str(file))
    assert done.code == 2
    assert words in done.err
    assert str(file) in done.err


@pytest.mark.parametrize("command", ["validate", "run"])
def test_files_that_cannot_be_read(raftchaos, tmp_path: Path, command: str) -> None:  # type: ignore[no-untyped-def]
    large = tmp_path / "large.yaml"
    with large.open("wb") as file:
        file.truncate(50 * 1024 * 1024)
    missing = tmp_path / "missing.yaml"
    done = raftchaos(command, str(large), str(missing), str(tmp_path))
    assert done.code == 2
    for path in (large, missing, tmp_path):
        assert str(path) in done.err
    assert "52,428,800" in done.err


@pytest.mark.skipif(not os.path.exists("/dev/zero"), reason="there is no /dev/zero")
def test_a_device_without_end_is_not_read_to_its_end(raftchaos) -> None:  # type: ignore[no-untyped-def]
    done = raftchaos("validate", "/dev/zero")
    assert done.code == 2
    assert f"{limits.MAX_DOCUMENT_BYTES:,}" in done.err


def test_fault_types(raftchaos) -> None:  # type: ignore[no-untyped-def]
    listed = raftchaos("fault", "types")
    assert listed.code == 0
    for name, fault in FAULTS.items():
        assert name in listed.out
        shown = raftchaos("fault", "types", name)
        for field in fault.parameters.field_names():
            assert field in shown.out
        data = json.loads(raftchaos("fault", "types", name, "-o", "json").out)
        assert data["type"] == name
        assert data["parameters"]


def test_an_unknown_fault(raftchaos) -> None:  # type: ignore[no-untyped-def]
    done = raftchaos("fault", "types", "latncy")
    assert done.code == 2
    assert "latency" in done.err


@pytest.mark.parametrize("command", ["status", "halt", "task list", "node list", "proxy list", "resume"])
def test_no_cluster_ends_with_three(raftchaos, command: str) -> None:  # type: ignore[no-untyped-def]
    # port 1 is privileged and nobody listens there
    done = raftchaos(*command.split(), "--peer", "127.0.0.1:1", "-o", "json")
    assert done.code == 3
    assert "127.0.0.1:1" in done.err
    assert json.loads(done.out)["exitCode"] == 3


@pytest.mark.parametrize("peer", ["nothing", "127.0.0.1:", "127.0.0.1:x", "127.0.0.1:70000", ",", "::1:7480"])
def test_addresses_that_are_none(raftchaos, peer: str) -> None:  # type: ignore[no-untyped-def]
    done = raftchaos("status", "--peer", peer)
    assert done.code == 2
    assert done.err.startswith("error: ")


@pytest.mark.parametrize(
    ("words", "meant"),
    [
        (["ls"], "'task ls' or 'fault ls'"),
        (["stop"], "to revert every fault at once: `raftchaos halt`"),
        (["tsk"], "you may mean `raftchaos task`"),
        (["audit", "zzz"], "expected one of show"),
        (["peer", "--join"], "`raftchaos peer --help`"),
    ],
)
def test_words_that_are_no_command_are_told_what_was_meant(raftchaos, words: list[str], meant: str) -> None:  # type: ignore[no-untyped-def]
    done = raftchaos(*words)
    assert (done.code, meant in done.err) == (2, True), done.err


def test_a_halt_that_reaches_no_peer_says_what_helps_without_one(raftchaos) -> None:  # type: ignore[no-untyped-def]
    done = raftchaos("halt", "--peer", "127.0.0.1:1")
    assert (done.code, "`raftchaos fault revert --all`" in done.err) == (3, True), done.err
