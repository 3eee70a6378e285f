"""What README and documentation tell people to type does what it says: commands and Python run as they stand there.

Only what would meet other programs of this machine is changed: ports are replaced by free ones, and the peers keep
their data below a temporary folder.
"""

from __future__ import annotations

import contextlib
import os
import re
import socket
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import psutil
import pytest
import yaml

from raftchaos.identity.local import forget_socket
from raftchaos.subprocesses.launch import answers, free_port
from tests.system.harness import wait_until
from tests.system.traffic import Sampler

ROOT = Path(__file__).parents[3]
PORTS = ("7480", "7481", "7482", "7483", "7484", "7485", "8080", "9000", "9001", "9101")
PORTS += ("5432", "15432", "6379", "16379", "7000", "17000", "9092", "19092")
ENDLESS = (
    "raftchaos demo --shop ",
    "raftchaos peer ",
    "python3 -m http.server ",
    "python3 -m raftchaos.demo.",
    "raftchaos exec ",
)
"""What stays in a terminal of its own."""
MARK = "RAFTCHAOS_TEST_README"


def page(name: str) -> str:
    """A page of the documentation, such as `how-to/redis`."""
    return (ROOT / "docs" / f"{name}.md").read_text(encoding="utf-8")


def section(text: str, title: str) -> str:
    """The part of a page below a heading of the second level, without its subsections."""
    (found,) = re.findall(rf"^## {re.escape(title)}\n(.*?)(?=^##+ |\Z)", text, re.MULTILINE | re.DOTALL)
    return str(found)


def commands(text: str) -> list[str]:
    """The lines of the indented blocks, in order, without comments."""
    outside = re.sub(r"^```.*?^```", "", text, flags=re.MULTILINE | re.DOTALL)
    typed = (re.sub(r"\s+# .*", "", line) for line in outside.splitlines() if line.startswith("    "))
    return [line.strip() for line in typed if line.strip()]


def fenced(text: str, language: str) -> str:
    """The one fenced block of that language."""
    (found,) = re.findall(rf"^```{language}\n(.*?)^```", text, re.MULTILINE | re.DOTALL)
    return str(found)


class Terminal:
    """A shell of a newcomer, in a folder of its own."""

    def __init__(self, folder: Path) -> None:
        self.folder = folder
        self.ports = {port: str(free_port()) for port in PORTS}
        self.environment = {
            **os.environ,
            "PATH": f"{Path(sys.executable).parent}:{os.environ['PATH']}",
            "XDG_STATE_HOME": str(folder / "state"),
            "RAFTCHAOS_PEER": self.here("127.0.0.1:7480"),
            MARK: str(folder),
        }
        self.endless: list[tuple[str, subprocess.Popen[bytes]]] = []

    def here(self, text: str) -> str:
        """The text with the ports of this terminal."""
        return re.sub(rf"\b(?:{'|'.join(PORTS)})\b", lambda found: self.ports[found[0]], text)

    def start(self, line: str) -> None:
        """Leaves a command running in a terminal of its own."""
        with (self.folder / f"{len(self.endless)}.log").open("wb") as log:
            process = subprocess.Popen(
                ["bash", "-c", f"exec {self.here(line)}"],
                cwd=self.folder, env=self.environment, stdin=subprocess.DEVNULL, stdout=log, stderr=log,
                start_new_session=True,
            )  # fmt: skip
        self.endless.append((line, process))

    def type(self, line: str, seconds: float = 120, code: int = 0) -> str:
        """Runs a command that ends with this exit code; what it wrote on stdout."""
        done = subprocess.run(
            ["bash", "-c", self.here(line)], cwd=self.folder, env=self.environment, stdin=subprocess.DEVNULL,
            capture_output=True, text=True, timeout=seconds, check=False,
        )  # fmt: skip
        assert done.returncode == code, (line, done.returncode, done.stdout, done.stderr)
        assert "Traceback" not in done.stderr
        return done.stdout

    def processes(self) -> list[psutil.Process]:
        """Everything that was started here and still runs."""
        found = []
        for process in psutil.process_iter():
            with contextlib.suppress(psutil.Error):
                if process.environ().get(MARK) == str(self.folder) and process.status() != psutil.STATUS_ZOMBIE:
                    found.append(process)
        return found

    def close(self) -> None:
        """Ends what is left, whatever happened."""
        for _, process in self.endless:
            process.kill()
            process.wait(10)
        for left in self.processes():
            with contextlib.suppress(psutil.Error):
                left.kill()
        for port in self.ports.values():
            forget_socket(f"127.0.0.1:{port}")


@pytest.fixture
def terminal(tmp_path: Path) -> Iterator[Terminal]:
    made = Terminal(tmp_path)
    yield made
    made.close()


def listens(port: str) -> bool:
    with socket.create_connection(("127.0.0.1", int(port)), timeout=1):
        return True


def begin(terminal: Terminal, line: str) -> None:
    """Starts something endless and waits, as a person does, until it is there."""
    if line.startswith("raftchaos peer ") and "listen" not in line:  # the ports that are meant are the default ones
        line += " --listen 127.0.0.1:7480 --raft-listen 127.0.0.1:7481"
    terminal.start(line)
    listen = re.search(r" --listen (\S+)", line)
    if "--shop" in line:
        log = terminal.folder / f"{len(terminal.endless) - 1}.log"
        wait_until(lambda: "the shop is open" in log.read_text(), 90, f"{line} has opened it")
    elif listen:
        address = terminal.here(listen[1])
        wait_until(lambda: answers(address, "/readyz"), 30, f"{line} is ready")
    else:
        (port,) = re.findall(r"(?:http\.server|--port) (\d+)", line)
        wait_until(lambda: listens(terminal.ports[port]), 20, f"{line} listens")


@pytest.mark.timeout(200)
def test_the_readme_s_cluster_forms_and_can_be_scraped(terminal: Terminal) -> None:
    outputs = []
    for line in commands(section((ROOT / "README.md").read_text(encoding="utf-8"), "A cluster")):
        if line.startswith(ENDLESS):
            begin(terminal, line)
        else:
            outputs.append(terminal.type(line))
    status, _, metrics = outputs
    assert "node-3" in status
    assert re.search(r"^raftchaos_raft_voters\S* 3(\.0)?$", metrics, re.MULTILINE), metrics


@pytest.mark.timeout(400)  # a person types twelve commands; on a busy machine each takes its time
def test_three_peers_on_one_machine(terminal: Terminal) -> None:
    text = section(page("cluster"), "Three peers on one machine")
    (terminal.folder / "experiment.yaml").write_text(fenced(text, "yaml"))
    shown: dict[str, str] = {}
    traffic: Sampler | None = None
    try:
        for line in commands(text):
            if line.startswith(ENDLESS):
                begin(terminal, line)
                continue
            if line.startswith("raftchaos run") and traffic is None:
                traffic = Sampler(int(terminal.ports["9101"]), interval=0.2)
            task = (re.findall(r"slow-web-\w+", "".join(shown.values())) or ["TASK"])[-1]
            shown[line] = terminal.type(line.replace("TASK", task))
    finally:
        if traffic is not None:
            traffic.close()
    assert [line.split()[3] for line, _ in terminal.endless if line.startswith("raftchaos peer")] == [
        "node-1",
        "node-2",
        "node-3",
    ]
    expected = {
        "raftchaos proxy add web 127.0.0.1:9101 127.0.0.1:9001": "node-1 relays",
        "curl http://127.0.0.1:9101/": "experiment.yaml",
        "raftchaos validate experiment.yaml": "1 document is valid",
        "raftchaos run experiment.yaml --dry-run": "would be accepted",
        "raftchaos run experiment.yaml --wait": "verdict passed",
        "raftchaos report TASK --output report.html": "",
        "raftchaos status": "3 of 3 voters reachable",
        "raftchaos task list": "passed",
        'raftchaos halt --reason "customers complain"': "node-1, node-2, node-3",
        "raftchaos resume": "lifted: halt-",
    }
    assert shown.keys() == expected.keys()
    for line, word in expected.items():
        assert word in shown[line], (line, shown[line])
    assert "<html" in (terminal.folder / "report.html").read_text()

    for _, process in reversed(terminal.endless):
        process.terminate()
    codes = {line: process.wait(20) for line, process in terminal.endless if line.startswith("raftchaos peer")}
    assert set(codes.values()) == {0}, codes
    try:
        wait_until(lambda: not terminal.processes(), 15, "every process of the peers has ended")
    except AssertionError as error:
        raise AssertionError(f"{error}: {[left.cmdline() for left in terminal.processes()]}") from None


def test_the_templates_that_are_named(terminal: Terminal) -> None:
    for template in ("steady-state", "parallel", "sequential", "leader-assigned", "peer-to-peer"):
        assert f"`{template}`" in page("running")
        assert "document" in terminal.type(f"raftchaos template {template} | raftchaos validate -")


def test_the_settings_of_a_peer(terminal: Terminal) -> None:
    """Everything of the config file that is shown is taken; its folder is not one that a test may write to."""
    (terminal.folder / "peer.yaml").write_text(
        terminal.here(re.findall(r"^```yaml\n(name: .*?)^```", page("cluster"), re.MULTILINE | re.DOTALL)[0])
    )
    terminal.start("raftchaos peer --config peer.yaml --data-dir data")
    address = terminal.here("127.0.0.1:7480")
    wait_until(lambda: answers(address, "/readyz"), 30, "the peer is ready")
    wait_until(lambda: "zone=eu-1" in terminal.type("raftchaos node list"), 10, "it is registered")
    assert terminal.here("127.0.0.1:9101") in terminal.type("raftchaos proxy list")


def test_the_python_of_the_documentation(terminal: Terminal) -> None:
    (terminal.folder / "snippet.py").write_text(fenced(page("python"), "python"))
    assert terminal.type("python3 snippet.py").split() == ["completed", "inconclusive"]
    assert not terminal.processes()


def test_the_quick_start_example(terminal: Terminal) -> None:
    shown = terminal.type(f"python3 {ROOT / 'examples' / 'quickstart.py'}")
    assert "the task completed, verdict observed: none of " in shown
    for node in ("node-1", "node-2"):
        assert f"slow web on {node}: succeeded" in shown
    assert not terminal.processes()


def jobs() -> dict[str, list[str]]:
    """The scripts of the jobs in `examples/ci`, without the installation."""
    folder = ROOT / "examples" / "ci"
    (github,) = yaml.safe_load((folder / "github.yaml").read_text())["jobs"].values()
    found = {
        "github": [step["run"] for step in github["steps"] if "run" in step],
        "gitlab": ["\n".join(yaml.safe_load((folder / "gitlab.yaml").read_text())["chaos"]["script"])],
    }
    return {
        name: [re.sub(r"^pip install .*$", "", text, flags=re.M) for text in texts] for name, texts in found.items()
    }


@pytest.mark.parametrize("service", ["github", "gitlab"])
def test_a_job_of_ci_runs_as_it_stands(terminal: Terminal, service: str) -> None:
    folder = terminal.folder / "examples" / "ci"
    folder.mkdir(parents=True)
    for name in ("peer.yaml", "experiment.yaml"):
        (folder / name).write_text(terminal.here((ROOT / "examples" / "ci" / name).read_text()))
    with (folder / "peer.yaml").open("a") as settings:  # the job has the machine for itself, this test has not
        settings.write(terminal.here("listen: 127.0.0.1:7480\nraft-listen: 127.0.0.1:7481\n"))
    told = "".join(terminal.type(f"set -e\nGITHUB_STEP_SUMMARY=summary.md\n{text}") for text in jobs()[service])
    assert "verdict passed" in told
    if service == "github":
        assert "# slow-network: passed" in (terminal.folder / "summary.md").read_text()
    else:
        assert "<testsuite" in (terminal.folder / "chaos.xml").read_text()
    assert (terminal.folder / "chaos.html").exists()
