"""Tests that run the commands and Python snippets of the README and the documentation verbatim.

Only what could collide with other programs on this machine is changed: ports are replaced by free ones, and the peers
keep their data in a temporary folder.
"""

import re

import pytest
import yaml

from raftchaos.experiments.cells import CellPosition, FaultKind
from raftchaos.peer.local.local_peer import responds_ok
from tests.support.doc_pages import fenced_block, page_section, read_page, shell_commands
from tests.support.paths import REPOSITORY_ROOT
from tests.support.processes.cluster_driver import wait_until
from tests.support.terminal import (
    LONG_RUNNING_COMMANDS,
    UserTerminal,
    start_and_wait,
    terminal,
)

__all__ = ["terminal"]  # a fixture


@pytest.mark.timeout(200)
def test_the_readme_s_cluster_forms_and_each_peer_can_be_scraped(terminal: UserTerminal) -> None:
    """This needs no root. `tests/system/docs` types the same commands in one shell, with the printed ports."""
    readme = (REPOSITORY_ROOT / "README.md").read_text(encoding="utf-8")
    *commands, _stop_peers = shell_commands(page_section(readme, "Run a cluster"))
    outputs = []
    for line in commands:
        if line.startswith(LONG_RUNNING_COMMANDS):
            start_and_wait(terminal, line.removesuffix(" &"))
        else:
            outputs.append(terminal.type(line))
    *_, status, _, metrics = outputs
    assert re.findall(r"^ (\w) +active ", status, re.MULTILINE) == ["a", "b", "c"]
    # A peer that has just joined may not have applied its own promotion yet.
    voter_counts = re.findall(r"^raftchaos_raft_voters (\d)(?:\.0)?$", metrics, re.MULTILINE)
    assert len(voter_counts) == 3, metrics
    assert voter_counts[0] == "3"
    assert "request rate" not in terminal.type("raftchaos analytics insights"), "these peers have no proxies"


def test_the_templates_that_are_named(terminal: UserTerminal) -> None:
    for template in ("steady-state", "parallel", "sequential", "leader-assigned", "peer-to-peer"):
        assert f"`{template}`" in read_page("guides/running")
        assert "document" in terminal.type(f"raftchaos template {template} | raftchaos validate -")


def test_the_settings_of_a_peer(terminal: UserTerminal) -> None:
    """The documented config file is accepted."""
    (terminal.folder / "peer.yaml").write_text(
        terminal.here(
            re.findall(r"^```yaml\n(label: .*?)^```", read_page("guides/cluster"), re.MULTILINE | re.DOTALL)[0]
        )
    )
    terminal.start(
        "raftchaos peer --config peer.yaml --data-dir data --listen 127.0.0.1:7480 --raft-listen 127.0.0.1:7481"
    )
    address = terminal.here("127.0.0.1:7480")
    wait_until(lambda: responds_ok(address, "/readyz"), 30, "the peer is ready")
    wait_until(lambda: "zone=eu-1" in terminal.type("raftchaos node list"), 10, "it is registered")
    assert terminal.here("127.0.0.1:9101") in terminal.type("raftchaos proxy list")


def test_the_python_of_the_documentation(terminal: UserTerminal) -> None:
    (terminal.folder / "snippet.py").write_text(
        fenced_block(page_section(read_page("guides/extend"), "Run experiments"), "python")
    )
    assert terminal.type("python3 snippet.py").split() == ["completed", "inconclusive"]
    assert not terminal.processes()


def test_the_quick_start_example(terminal: UserTerminal) -> None:
    output = terminal.type(f"python3 {REPOSITORY_ROOT / 'examples' / 'quickstart.py'}")
    assert "the task completed, verdict observed: none of " in output
    for node in ("node-1", "node-2"):
        assert f"slow web on {node}: succeeded" in output
    assert not terminal.processes()


def jobs() -> dict[str, list[str]]:
    """Return the scripts of the jobs in `examples/ci`, without the installation."""
    folder = REPOSITORY_ROOT / "examples" / "ci"
    (github,) = yaml.safe_load((folder / "github.yaml").read_text())["jobs"].values()
    scripts = {
        "github": [step["run"] for step in github["steps"] if "run" in step],
        "gitlab": ["\n".join(yaml.safe_load((folder / "gitlab.yaml").read_text())["chaos"]["script"])],
    }
    return {
        name: [re.sub(r"^pip install .*$", "", text, flags=re.M) for text in texts] for name, texts in scripts.items()
    }


@pytest.mark.parametrize("service", ["github", "gitlab"])
def test_an_example_ci_job_runs_unchanged(terminal: UserTerminal, service: str) -> None:
    folder = terminal.folder / "examples" / "ci"
    folder.mkdir(parents=True)
    for name in ("peer.yaml", "experiment.yaml"):
        (folder / name).write_text(terminal.here((REPOSITORY_ROOT / "examples" / "ci" / name).read_text()))
    # A CI job has the machine to itself, but this test does not.
    with (folder / "peer.yaml").open("a") as settings:
        settings.write(terminal.here("listen: 127.0.0.1:7480\nraft-listen: 127.0.0.1:7481\n"))
    output = "".join(terminal.type(f"set -e\nGITHUB_STEP_SUMMARY=summary.md\n{text}") for text in jobs()[service])
    assert "verdict passed" in output
    if service == "github":
        assert "# slow-network: passed" in (terminal.folder / "summary.md").read_text()
    else:
        assert "<testsuite" in (terminal.folder / "chaos.xml").read_text()
    assert (terminal.folder / "chaos.html").exists()


@pytest.mark.release
@pytest.mark.timeout(300)
def test_the_example_job_for_staging_needs_only_a_token(terminal: UserTerminal) -> None:
    examples = REPOSITORY_ROOT / "examples" / "ci"
    guide = (REPOSITORY_ROOT / "docs" / "guides" / "ci.md").read_text(encoding="utf-8")
    create_token, run_table = shell_commands(page_section(guide, "Test staging with the result matrix"))
    *_, step, upload = yaml.safe_load((examples / "github-staging.yaml").read_text())["jobs"]["table"]["steps"]
    assert (step["run"], set(step["env"])) == (run_table, {"RAFTCHAOS_PEER", "RAFTCHAOS_TOKEN"})

    (terminal.folder / "peer.yaml").write_text(terminal.here((examples / "peer.yaml").read_text()))
    (terminal.folder / "chaos").mkdir()
    for dependency in ("cache", "db"):
        experiment = yaml.safe_load(terminal.here((examples / "experiment.yaml").read_text()))
        annotations = CellPosition("shop", dependency, FaultKind.SLOW).to_annotations()
        experiment["metadata"] = {"name": dependency, "annotations": annotations}
        experiment["spec"]["steps"][0]["parameters"]["latencyMs"] = 2000  # This is more than its probe allows.
        (terminal.folder / "chaos" / f"{dependency}.yaml").write_text(yaml.safe_dump(experiment))
    terminal.start("python3 -m http.server 9001 --bind 127.0.0.1")
    start_and_wait(terminal, "raftchaos peer --config peer.yaml")
    token = re.findall(r"\S+@\S+", terminal.type(create_token))[0]

    # The job's machine knows nothing of the peer.
    terminal.type(f"XDG_STATE_HOME=$PWD/job RAFTCHAOS_TOKEN={token} {run_table}", seconds=200, code=1)
    junit, html = ((terminal.folder / name).read_text() for name in upload["with"]["path"].split())
    assert (junit.count("<testcase"), junit.count("<failure")) == (2, 2)
    assert "cache" in html


@pytest.mark.timeout(200)
def test_the_example_scan_of_a_pull_request_fails_and_reports_why(terminal: UserTerminal) -> None:
    workflow = yaml.safe_load((REPOSITORY_ROOT / "examples" / "ci" / "github-scan.yaml").read_text())
    _, start_dependencies, scan, summarize = (
        step["run"] for step in workflow["jobs"]["scan"]["steps"] if "run" in step
    )
    terminal.type(start_dependencies)
    terminal.type(scan, seconds=180, code=1)
    terminal.type(f"GITHUB_STEP_SUMMARY=summary.md\n{summarize}")
    assert "POST /orders" in (terminal.folder / "summary.md").read_text()
    assert "<failure" in (terminal.folder / "scan.xml").read_text()
