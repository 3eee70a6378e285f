"""Runs a template with the commands that a user types, and checks the verdict that the test's marker requires."""

import subprocess
import sys
import urllib.request
from typing import Final

from raftchaos.common.subprocesses.ports import free_port
from tests.support.processes.cluster_driver import Cluster, run_raftchaos, wait_until
from tests.support.template_coverage import TemplateRun

RUN_TIMEOUT_SECONDS: Final = 600
_EXIT_CODES: Final = {"passed": 0, "failed": 1}
_PLACEHOLDER_ADDRESS: Final = "127.0.0.1:8080"
"""The address of the service in the templates that have no variables."""


class TemplateRunner:
    """The peers for one run of a template, and the port on which the test starts its service."""

    def __init__(self, cluster: Cluster, declared_run: TemplateRun) -> None:
        self.cluster = cluster
        self.service_port = free_port()
        self._declared_run = declared_run

    def start_peer(self, proxy: str, upstream_port: int, *, zone: str = "a", **proxy_settings: str) -> int:
        """Add a peer with one proxy to the cluster, and return the port of that proxy."""
        port = free_port()
        settings = {"name": proxy, "listen": f"127.0.0.1:{port}", "upstream": f"127.0.0.1:{upstream_port}"}
        self.cluster.config = {"label": {"zone": zone}}
        first_peer = self.cluster.peers.get("node-1")
        self.cluster.add(f"node-{len(self.cluster.peers) + 1}", first_peer, [settings | proxy_settings])
        self.cluster.wait_ready(120)
        return port

    def run(self, *, breaks_in: str | None = None, is_ready: bool = False, **variables: object) -> None:
        """Run the template against the service, and assert its verdict.

        Args:
            breaks_in: The name of the step that must break the service, and so be the last one that runs.
            is_ready: Whether the service is known to be up, so that no request precedes the experiment.
            variables: The values to set, apart from `url`.
        """
        address = f"127.0.0.1:{self.service_port}"
        url = f"http://{address}/"
        if not is_ready:
            wait_until(lambda: _responds(url), 60, "the service responds")
        template = run_raftchaos("template", self._declared_run.template).stdout
        if "{{ url }}" in template:
            variables["url"] = url
        command = [sys.executable, "-m", "raftchaos.cli.main", "run", "-", "--wait", "--output", "json"]
        command += ["--peer", f"127.0.0.1:{self.cluster['node-1'].api}"]
        command += [f"--set={name}={value}" for name, value in variables.items()]
        result = subprocess.run(
            command,
            input=template.replace(_PLACEHOLDER_ADDRESS, address),
            capture_output=True,
            text=True,
            timeout=RUN_TIMEOUT_SECONDS,
            check=False,
        )
        tasks = self.cluster["node-1"].get("/api/v1/tasks")["tasks"]
        assert tasks, result.stdout + result.stderr
        task = self.cluster["node-1"].get(f"/api/v1/tasks/{tasks[0]['id']}")
        print("verdict", task["verdict"], task["reason"])  # `pytest -rP` shows why each test has passed.
        assert task["verdict"] == self._declared_run.verdict, task["reason"]
        assert result.returncode == _EXIT_CODES[self._declared_run.verdict], result.stderr
        if breaks_in is not None:
            started_steps = [step["name"] for step in task["steps"] if step["runs"]]
            assert started_steps[-1] == breaks_in, task["reason"]


def _responds(url: str) -> bool:
    with urllib.request.urlopen(url, timeout=10):
        return True
