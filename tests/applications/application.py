"""The description of an application, and the Application document that raftchaos gets."""

import base64
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path

from tests.applications.client import PASSWORD, USER, Client, Page
from tests.applications.experiments import Check, Experiment, Json, Ledger, document, sequence_name
from tests.applications.processes import ProcessGroup, ServerCommand, is_listening

PASSWORD_SECRET = {"valueFrom": "password"}
"""How documents refer to `PASSWORD`."""
BASIC_AUTHORIZATION = "Basic " + base64.b64encode(f"{USER}:{PASSWORD}".encode()).decode()
SECRETS_FOLDER = "secrets"

RACE_CHECKS = ("race_condition",)
RETRY_CHECKS = ("unsafe_retry",)
"""A lost connection and a crash can leave the same state behind, so either check may report a weakness of a retry."""
REPETITION_CHECKS = (*RACE_CHECKS, *RETRY_CHECKS, "redelivery", "late_commit", "transaction_conflict")


@dataclass(frozen=True)
class Deployment:
    """The processes, files and ports of a running application."""

    processes: ProcessGroup
    installation: Path
    """The folder that `Application.install` returned."""
    port: int
    proxy_ports: Mapping[str, int]
    """For each dependency, the port to which the application must connect: that of its proxy, unless it is captured."""

    @property
    def base_url(self) -> str:
        return f"http://127.0.0.1:{self.port}"

    def wait_for_client(self) -> Client:
        """Wait until the application listens, and return a new client for it."""
        self.processes.wait_until(lambda: is_listening(self.port), "the application listens")
        return Client(self.port)

    def add_secret(self, name: str, value: str) -> None:
        """Store a secret, so that documents can refer to it with `valueFrom`."""
        file = self.processes.folder / SECRETS_FOLDER / f"127.0.0.1:{self.port}" / name
        file.parent.mkdir(parents=True, exist_ok=True)
        file.touch(0o600)
        file.write_text(value)


@dataclass(frozen=True)
class Application:
    """A third-party application with its pages and experiments."""

    name: str
    dependencies: Sequence[str]
    install: Callable[[], Path]
    start: Callable[[Deployment], None]
    """Configures the application, and starts its server."""
    prepare: Callable[[Client], None]
    """Logs the independent client in, and creates the data that the pages show."""
    pages: Mapping[str, Page]
    experiments: Sequence[Experiment] = ()
    session: Json = field(default_factory=dict)
    """The `login` and `headers` with which raftchaos logs in. The independent client does not use them."""
    ledger: Ledger | None = None
    scanned_write: Json | None = None
    """The request with which a scan creates a new record each time, if there is no ledger."""
    finish_migrations: Callable[[Deployment], None] | None = None
    """Does the work that a new installation leaves to the background, so that a scan and its replays see the same."""


@dataclass(frozen=True)
class KnownWeakness:
    """A weakness that was confirmed without raftchaos, and that a scan must therefore report."""

    description: str
    checks: Sequence[str]
    """The checks of which one must report it."""
    step: str | None = None
    """A shell pattern for a step that the finding must name."""
    dependency: str | None = None
    """The dependency that must have had the fault."""
    call: str | None = None
    """A call that the finding must name."""
    fingerprint: str = "*"
    """A shell pattern for the fingerprint. It tells several weaknesses of one step apart."""
    source_files: Sequence[str] = ()
    """Shell patterns for the end of a path. If there are any, the finding's source line must lie in such a file."""


@dataclass(frozen=True)
class FlowApplication:
    """A third-party application that is scanned with flows."""

    name: str
    dependencies: Sequence[str]
    install: Callable[[], Path]
    configure: Callable[[Deployment], ServerCommand]
    """Configures the application, fills its database, and returns the command that starts it."""
    flows: Sequence[str]
    """The names of modules in `flows`."""
    known_weaknesses: Sequence[KnownWeakness] = ()
    false_findings: Mapping[str, str] = field(default_factory=dict)
    """Shell patterns for fingerprints that a scan must not report, each with the reason why the finding is false."""
    must_pass: bool = False
    """Whether the application is known to be correct, so that any finding is a false one."""


def application_document(application: Application, base_url: str) -> Json:
    """Return the Application document. It has the requests of the pages, but not their right responses."""
    requests = {name: _request(page) for name, page in application.pages.items()}
    for experiment in application.experiments:
        if experiment.check is Check.SEQUENCE:
            requests[sequence_name(experiment)] = {"sequence": [requests[page] for page in experiment.pages]}
    if ledger := application.ledger:
        requests["record"] = {"path": ledger.write_path, "method": ledger.method, "body": ledger.body}
    named_requests = [{"name": name, **request} for name, request in requests.items()]
    spec = {"baseUrl": base_url, **application.session, "requests": named_requests}
    return document("Application", application.name, spec)


def _request(page: Page) -> Json:
    if page.body is None:
        return {"path": page.path, "method": page.method}
    return {"path": page.path, "method": page.method, "body": page.body}
