"""Runs kubectl with one context of the user's kubeconfig."""

import json
import os
import sys
from subprocess import PIPE, TimeoutExpired
from typing import Any, Final, NamedTuple

from raftchaos.common.errors import Forbidden, NotFound, RaftchaosError, Unreachable
from raftchaos.common.subprocesses import spawn

type Json = dict[str, Any]

_REQUEST_TIMEOUT: Final = "--request-timeout=10s"
_TIMEOUT_SECONDS: Final = 30.0
"""The limit for one run of kubectl, including a credential plug-in that does not talk to the user."""
_MAX_REASON_LENGTH: Final = 400
LOGIN_ROLE_HINT: Final = (
    "the cluster's admin can let you in with "
    "`kubectl create clusterrolebinding NAME --clusterrole=raftchaos-login --user=USER`"
)


def has_kubeconfig() -> bool:
    """Return whether kubectl would find a kubeconfig. Without one, it would try a server on this machine."""
    files = os.environ.get("KUBECONFIG") or os.path.expanduser("~/.kube/config")
    return any(os.path.exists(file) for file in files.split(os.pathsep))


class Kubectl(NamedTuple):
    """A context of the kubeconfig. It stays the same if the user switches to another while a command runs."""

    context: str
    namespace: str
    """The namespace in which the context works by default."""

    @classmethod
    def of_current_context(cls) -> Kubectl:
        """Return the current context, without contacting its cluster. Raises `RaftchaosError` if there is none."""
        if not has_kubeconfig():
            raise NotFound("there is no kubeconfig", hint="set KUBECONFIG")
        [entry] = _run(["kubectl", "config", "view", "--minify", "--output=json"])["contexts"]
        return cls(entry["name"], entry["context"].get("namespace") or "default")

    def command(self, *arguments: str) -> list[str]:
        """Return the command line that runs kubectl with this context."""
        return ["kubectl", f"--context={self.context}", *arguments]

    def run(self, *arguments: str, body: Json | None = None, may_prompt: bool = False) -> Json:
        """Run kubectl, and return the JSON that it prints. That is an empty object if it prints nothing.

        Args:
            body: The standard input.
            may_prompt: Whether a credential plug-in may use the terminal, if there is one, and take its time.

        Raises:
            Forbidden: Kubernetes denies the request.
            Unreachable: kubectl has failed for another reason, or is not installed.
        """
        has_terminal = all(stream is not None and stream.isatty() for stream in (sys.stdin, sys.stderr))
        return _run(self.command(_REQUEST_TIMEOUT, *arguments), body, is_interactive=may_prompt and has_terminal)


def start_process(command: list[str], **options: Any) -> spawn.Process:
    """Start a command as the user's shell would, since credential plug-ins need its environment. Raises OSError."""
    return spawn.start_user_command([os.fsencode(word) for word in command], os.environb, **options)


def failure_of(output: str) -> RaftchaosError:
    """Return the error that a failed kubectl has printed. Its last line has the cause, and the others are logs."""
    lines = output.strip().splitlines() or ["kubectl has failed"]
    reason = lines[-1].removeprefix("error: ")[:_MAX_REASON_LENGTH]
    if "(Forbidden)" in reason or " is forbidden: " in reason:
        return Forbidden(reason.removeprefix("Error from server (Forbidden): "), hint=LOGIN_ROLE_HINT)
    return Unreachable(reason, hint="check the context with `kubectl auth whoami`")


def _run(command: list[str], body: Json | None = None, *, is_interactive: bool = False) -> Json:
    streams = {} if is_interactive else {"stdin": PIPE, "stderr": PIPE}
    given = None if body is None else json.dumps(body).encode()
    try:
        process = start_process(command, stdout=PIPE, **streams)
    except OSError as error:
        raise Unreachable(f"kubectl cannot be run: {error.strerror}", hint="install kubectl") from None
    with process:
        try:
            output, errors = process.communicate(given, None if is_interactive else _TIMEOUT_SECONDS)
        except TimeoutExpired:
            raise failure_of(f"kubectl did not finish within {_TIMEOUT_SECONDS:.0f} s") from None
        finally:
            process.kill()
    if process.returncode:
        raise failure_of((errors or b"").decode(errors="replace"))
    try:
        document: Json = json.loads(output or "{}")
    except ValueError:
        raise failure_of("kubectl did not print JSON") from None
    return document
