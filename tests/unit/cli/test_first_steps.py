"""`raftchaos init` and `raftchaos doctor` as somebody types them who has no cluster yet."""

from __future__ import annotations

import fcntl
import io
import json
import os
import pwd
import re
import shlex
from collections.abc import Callable
from pathlib import Path

import pytest
import yaml

from raftchaos.cli import init_prompts
from raftchaos.config import peer_settings, read_config
from raftchaos.files import open_lock
from raftchaos.onboarding import peer
from raftchaos.onboarding.dependencies import Socket
from raftchaos.subprocesses.local_peer import free_port
from tests.support.cli import CliResult

GIVEN = ("--service", "127.0.0.1:1", "--depends-on", "127.0.0.1:2", "--below-ms", "500")


@pytest.fixture(autouse=True)
def quiet_machine(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> list[Socket]:
    """The sockets that are seen: none at first."""
    seen: list[Socket] = []
    for module in (peer, init_prompts):
        monkeypatch.setattr(module, "sockets", lambda: seen)
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path))
    return seen


class Terminal(io.StringIO):
    """Somebody who types this."""

    def isatty(self) -> bool:
        return True


def test_without_a_terminal_every_missing_option_is_named(
    raftchaos: Callable[..., CliResult], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("sys.stdin", io.StringIO())
    done = raftchaos("init", "--below-ms", "5")
    assert (done.code, "to ask for --service, --depends-on;" in done.err) == (2, True), done.err


def test_what_is_written_can_be_used_and_is_not_replaced(raftchaos: Callable[..., CliResult], tmp_path: Path) -> None:
    done = raftchaos("init", *GIVEN, "-o", "json")
    assert done.code == 0, done.err
    assert "the service is not healthy" in done.err
    assert "cannot relay to 127.0.0.1:2" in done.err
    told = json.loads(done.out)
    assert told["proxies"] == [{"name": "port-2", "listen": "127.0.0.1:10002", "upstream": "127.0.0.1:2"}]
    assert read_config(Path("chaos/peer.yaml"))["proxies"] == told["proxies"]
    assert raftchaos("validate", *told["files"][1:]).code == 0
    assert raftchaos("run", "chaos/peer.yaml").code == 2
    before = {file: Path(file).read_text() for file in told["files"]}
    again = raftchaos("init", *GIVEN[:-1], "700")
    assert (again.code, "--force" in again.err) == (5, True)
    assert {file: Path(file).read_text() for file in told["files"]} == before


@pytest.mark.parametrize(
    ("field", "written", "told"),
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
    raftchaos: Callable[..., CliResult], field: str, written: str, told: str
) -> None:
    step = {"name": "slow", "scenario": "latency", "durationSeconds": 3, "parameters": {"latencyMs": 1}}
    text = re.sub(f'"{field}": [^,}}]+', f'"{field}": "{written}"', json.dumps({"steps": [step]}))
    head = "apiVersion: raftchaos.io/v1\nkind: ChaosOrchestration\nmetadata: {name: slow}"
    Path("my file.yaml").write_text(f"{head}\nspec: {text}")
    (error,) = raftchaos("run", "my file.yaml", "--wait").err.splitlines()
    assert error.startswith("error: my file.yaml:4: ")
    assert error.endswith(f"{told}; correct the file, then run it again: `raftchaos run 'my file.yaml' --wait`")


SLOW = "chaos/experiments/port-2-slow.yaml"
AGAIN = f"raftchaos run {SLOW}"


@pytest.mark.parametrize(
    ("words", "edit", "found", "command"),
    [
        (f"run {SLOW}", ("latencyMs", "latencyMS"), "of latency (did you mean latencyMs?)", AGAIN),
        (f"run {SLOW}", ("io/v1", "io/v1alpha1"), "expected raftchaos.io/v1", AGAIN),
        (f"run {SLOW}", ("    type: ", "   type: "), "check the indentation", AGAIN),
        (f"run {SLOW} --wiat", None, "no such option", f"{AGAIN} --wait"),
        (f"run {SLOW} --report a.pdf", None, "'a.pdf'", "raftchaos run --help"),
        (f"run {SLOW} --set region", None, "NAME=VALUE", "raftchaos run --help"),
        (f"rnu {SLOW}", None, "no command 'rnu'", AGAIN),
        ("run port2-slow.yml", None, "cannot be read", AGAIN),
        ("run experiments", None, "another folder", "cd chaos && raftchaos run experiments"),
        ("run nowhere/x.yaml", None, "cannot be read", "raftchaos init"),
        ("run chaos/peer.yaml", None, "contains peer settings", "raftchaos run chaos/experiments"),
        ("run", None, "missing argument", "raftchaos run --help"),
        ("init", None, "no terminal", "raftchaos init --help"),
        ("stop", None, "no command 'stop'", "raftchaos halt"),
        ("inject latency", None, "no command 'inject'", "raftchaos fault inject latency"),
        ("fault injct latency", None, "no command 'injct'", "raftchaos fault inject latency"),
        ("halt --peer 127.0.0.1:1", None, "no peer responded", "raftchaos fault revert --all"),
        ("peer --config chaos/peer.yaml", ("name: ", "nmae: "), "unknown setting", "raftchaos peer --help"),
    ],
)
def test_a_mistake_is_one_sentence_that_ends_in_the_command_to_type(
    raftchaos: Callable[..., CliResult], words: str, edit: tuple[str, str] | None, found: str, command: str
) -> None:
    assert raftchaos("init", *GIVEN).code == 0
    if edit:
        file = Path(words.split()[-1])
        file.write_text(file.read_text().replace(*edit, 1))
    (said,) = raftchaos(*words.split()).err.splitlines()
    assert re.fullmatch(f"error: .*{re.escape(found)}.*`{re.escape(command)}`", said)
    assert not re.search(r"[.?!][ ;]", said), "it is one sentence"


def test_the_peer_to_start_is_that_of_the_project(
    raftchaos: Callable[..., CliResult], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("raftchaos.client.endpoints.local_peer_addresses", list)  # those of other tests
    assert raftchaos("status", "--peer", "127.0.0.1:1").err.endswith("`raftchaos peer`\n")
    assert raftchaos("init", *GIVEN).code == 0
    assert raftchaos("status", "--peer", "127.0.0.1:1").err.endswith("`raftchaos peer --config chaos/peer.yaml`\n")


def test_several_problems_keep_a_line_each(raftchaos: Callable[..., CliResult]) -> None:
    assert raftchaos("init", *GIVEN).code == 0
    Path(SLOW).write_text(Path(SLOW).read_text().replace(": 200\n", ": 200ms\n").replace(": 30\n", ": 30s\n"))
    head, *problems, hint = raftchaos("run", SLOW).err.splitlines()
    assert (head, len(problems)) == (f"error: 2 problems in {SLOW}", 2)
    assert hint == f"hint: correct the file, then run it again: `{AGAIN}`"


def test_a_further_dependency_leaves_the_peer_as_it_is(raftchaos: Callable[..., CliResult]) -> None:
    assert raftchaos("init", *GIVEN).code == 0
    file = Path("chaos/peer.yaml")
    file.write_text(file.read_text().replace("10002", "10077") + "listen: 127.0.0.1:7999\n")
    done = raftchaos("init", *GIVEN[:2], *GIVEN[4:], "--depends-on", "127.0.0.1:6379", "--force")
    assert done.code == 0, done.err
    config = read_config(file)
    assert [one["listen"] for one in config["proxies"]] == ["127.0.0.1:10077", "127.0.0.1:16379"]
    assert config["listen"] == "127.0.0.1:7999"


def test_a_peer_that_runs_is_to_be_restarted(raftchaos: Callable[..., CliResult]) -> None:
    assert raftchaos("init", *GIVEN).code == 0
    data = peer_settings({}, read_config(Path("chaos/peer.yaml"))).data_dir
    (data / "raft").mkdir(parents=True)
    lock = open_lock(data / "lock")
    fcntl.flock(lock, fcntl.LOCK_EX)
    done = raftchaos("init", *GIVEN, "--force")
    os.close(lock)
    assert (done.code, "1. Restart the peer" in done.out) == (0, True), done


def test_a_proxy_that_others_may_reach_is_told(raftchaos: Callable[..., CliResult]) -> None:
    Path("chaos").mkdir()
    proxy = '{name: cache, listen: "0.0.0.0:10002", upstream: "127.0.0.1:2"}'
    Path("chaos/peer.yaml").write_text(f"proxies: [{proxy}]\n")
    assert "anyone who can connect to 0.0.0.0:10002" in raftchaos("init", *GIVEN, "--force").err


def test_ports_that_others_have_are_left_to_them(
    raftchaos: Callable[..., CliResult], quiet_machine: list[Socket]
) -> None:
    quiet_machine += [Socket(("::", port), None, None) for port in (7481, 7483, 10002)]
    assert raftchaos("init", *GIVEN).code == 0
    config = read_config(Path("chaos/peer.yaml"))
    assert (config["listen"], config["raft-listen"]) == ("127.0.0.1:7484", "127.0.0.1:7485")
    assert config["proxies"][0]["listen"] == "127.0.0.1:10003"


@pytest.mark.parametrize("connected", [True, False])
def test_the_questions(
    raftchaos: Callable[..., CliResult], monkeypatch: pytest.MonkeyPatch, quiet_machine: list[Socket], connected: bool
) -> None:
    if connected:
        quiet_machine += [Socket(("127.0.0.1", 6379), None, None)]
    chosen = "1" if connected else "cache.invalid:6379"
    answers = ["/run/app.sock", "http://127.0.0.1:1/cart", "", "redis", chosen, "204", "soon", "800ms"]
    monkeypatch.setattr("sys.stdin", Terminal("\n".join(answers) + "\n"))
    done = raftchaos("init")
    assert done.code == 0, done.err
    assert "found the Unix socket" in done.err
    assert "found 'soon', expected milliseconds, such as 300" in done.err
    assert ("Nothing is connected now" in done.err) is not connected
    (probe,) = yaml.safe_load(Path("chaos/experiments/redis-slow.yaml").read_text())["spec"]["steadyState"]
    assert (probe["parameters"], probe["expect"]) == (
        {"url": "http://127.0.0.1:1/cart"},
        {"status": 204, "belowMs": 800},
    )


def test_a_user_without_a_home_has_the_data_beside_the_config(
    raftchaos: Callable[..., CliResult], monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    """As in many containers."""

    def nobody(_: int) -> None:
        raise KeyError("uid not found")

    for variable in ("HOME", "XDG_STATE_HOME", "XDG_CONFIG_HOME"):
        monkeypatch.delenv(variable, raising=False)
    monkeypatch.setattr(pwd, "getpwuid", nobody)
    assert raftchaos("init", *GIVEN).code == 0
    config = read_config(Path("chaos/peer.yaml"))
    assert peer_settings({}, config).data_dir == tmp_path / "chaos" / "data"
    Path("none.yaml").write_text(f"listen: 127.0.0.1:{free_port()}\n")
    done = raftchaos("doctor", "--config", "none.yaml")
    assert (done.code, "set the variable HOME" in done.out) == (5, True), done


def test_doctor(raftchaos: Callable[..., CliResult], tmp_path: Path) -> None:
    config = tmp_path / "peer.yaml"
    config.write_text(f"listen: 127.0.0.1:{free_port()}\nraft-listen: 127.0.0.1:{free_port()}\n")
    done = raftchaos("doctor", "--config", str(config))
    assert (done.code, "how to fix it" in done.out) == (0, True), done.out
    done = raftchaos("doctor", "--config", str(config), "--peer", "127.0.0.1:1", "-o", "json")
    assert done.code == 5
    told = json.loads(done.out)
    assert not told["usable"]
    assert [one["name"] for one in told["checks"] if one["state"] == "failed"] == ["peer 127.0.0.1:1"]


def test_a_search_is_offered_where_it_makes_sense_and_written_when_asked_for(
    raftchaos: Callable[..., CliResult],
) -> None:
    few = ["--service", "http://127.0.0.1:1/cart?a=b", *GIVEN[4:], "--depends-on", "prices=127.0.0.1:2"]
    few += ["--depends-on", "127.0.0.1:6379"]
    assert "--weak-spots" not in raftchaos("init", *few).out
    refused = raftchaos("init", *few, "--force", "--weak-spots")
    assert (refused.code, "two dependencies that speak HTTP" in refused.err) == (2, True)
    offer = raftchaos("init", *few, "--depends-on", "mail=127.0.0.1:3", "--force").out.splitlines()[-1]
    search = Path("chaos/experiments/weak-spots.yaml")
    assert not search.exists()
    for _ in range(2):
        done = raftchaos(*shlex.split(offer)[1:])
        assert f"raftchaos run {search} --dry-run" in done.out, done.err
        spec = yaml.safe_load(search.read_text())["spec"]
        assert spec["explore"]["proxies"] == ["prices", "mail"]
        assert spec["load"][0]["url"] == "http://127.0.0.1:10001/cart?a=b"
        entry = {"name": spec["explore"]["entry"], "listen": "127.0.0.1:10001", "upstream": "127.0.0.1:1"}
        assert read_config(Path("chaos/peer.yaml"))["proxies"][3:] == [entry]
    assert not list(search.parent.glob("service-*")), "the service is no dependency of itself"
