"""Runs kubectl, Helm and shell scripts as the administrator of a Kubernetes cluster."""

import json
import os
import subprocess
from pathlib import Path
from typing import Any, Final

from raftchaos.faults.netstack import netns
from tests.support.real_kubernetes.control_plane import program

Json = dict[str, Any]

_COMMAND_TIMEOUT_SECONDS: Final = 600


class Kubectl:
    """A client for the cluster of a kubeconfig file, whose API server is reachable in the namespace `network`."""

    def __init__(self, kubeconfig: Path, network: netns.NetNamespace, folder: Path) -> None:
        self._network = network
        self._environment = {
            **os.environ,
            "PATH": f"{Path(program('kubectl')).parent}{os.pathsep}{os.environ['PATH']}",
            "KUBECONFIG": str(kubeconfig),
            "KUBECACHEDIR": str(folder / "kubectl-cache"),
        }

    def attempt(self, *command: str, given: str = "", folder: Path | None = None) -> subprocess.CompletedProcess[str]:
        """Run a command with the input `given` in a folder, and return its result whether or not it succeeds."""
        return netns.call_in(
            self._network,
            lambda: subprocess.run(
                command,
                input=given,
                capture_output=True,
                text=True,
                timeout=_COMMAND_TIMEOUT_SECONDS,
                check=False,
                cwd=folder,
                env=self._environment,
            ),
        )

    def run(self, *command: str, given: str = "", folder: Path | None = None) -> str:
        """Run a command like `attempt`, and return its output. Fail the test if the command fails."""
        completed = self.attempt(*command, given=given, folder=folder)
        assert completed.returncode == 0, f"{' '.join(command)}\n{completed.stdout}{completed.stderr}"
        return completed.stdout

    def kubectl(self, *words: str, given: str = "") -> str:
        """Run kubectl and return its output."""
        return self.run("kubectl", *words, given=given)

    def succeeds(self, *words: str) -> bool:
        """Return whether a kubectl command succeeds."""
        return self.attempt("kubectl", *words).returncode == 0

    def read(self, *words: str) -> Json:
        """Return the result of `kubectl get` as JSON."""
        resource: Json = json.loads(self.kubectl("get", *words, "-o", "json"))
        return resource

    def apply(self, *resources: Json) -> None:
        """Create or update resources."""
        self.kubectl("apply", "-f", "-", given=json.dumps({"apiVersion": "v1", "kind": "List", "items": resources}))
