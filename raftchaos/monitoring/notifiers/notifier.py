"""Makes a single attempt to deliver a notice to a receiver, which is a webhook or Slack.

The request is sent as a probe of the type `http`. Probes normally check services during experiments. They are reused
here because they run in a sandboxed process, so the receiver's untrusted response is parsed in the sandbox.
"""

from collections.abc import Awaitable, Callable
from http import HTTPStatus
from typing import Final
from urllib.parse import urlsplit
from urllib.request import getproxies, proxy_bypass

from msgspec.structs import replace

from raftchaos._version import VERSION
from raftchaos.client.messages.suites import SuiteRunView
from raftchaos.cluster.state.notices import Notice
from raftchaos.common.errors import HostEnvironmentError
from raftchaos.common.identity.private_files import check_private_file
from raftchaos.common.system.clock import Clock
from raftchaos.common.system.files import absolute_path, read_regular_file
from raftchaos.common.verdict import EXIT_CODES, Verdict
from raftchaos.measurements.probe_failure_text import describe_failure
from raftchaos.measurements.probe_failures import UnexpectedStatus
from raftchaos.monitoring.notifiers.config import SLACK, URL_RULE, NotifierSettings, is_secure_url
from raftchaos.monitoring.notifiers.payloads import (
    ID_HEADER,
    SIGNATURE_HEADER,
    global_notice_id,
    signature,
    slack_body,
    webhook_body,
)
from raftchaos.monitoring.notifiers.suite_payloads import report_link
from raftchaos.probes.catalog import http
from raftchaos.probes.runtime.ipc import ProbeResult
from raftchaos.probes.spec.resolved import ResolvedProbe

NOTICE_TIMEOUT: Final = 10.0
"""The time for one attempt to deliver a notice."""
_MIN_SECRET_BYTES: Final = 16
_MAX_SECRET_BYTES: Final = 4 * 1024
_TEMPORARY_CLIENT_ERRORS: Final = (HTTPStatus.REQUEST_TIMEOUT, HTTPStatus.TOO_EARLY, HTTPStatus.TOO_MANY_REQUESTS)

RunProbe = Callable[[ResolvedProbe], Awaitable[ProbeResult]]
"""Runs a probe once in the sandbox."""


class DeliveryError(Exception):
    """The receiver did not confirm a delivery, although it may have received the notice.

    The exception's message never contains a secret.
    """

    def __init__(self, message: str, status: int | None, retry_after_seconds: float | None) -> None:
        super().__init__(message)
        self.status = status
        """The status of the response, or None if there was none."""
        self.retry_after_seconds = retry_after_seconds
        """The pause that the response has asked for."""

    @property
    def is_rejection(self) -> bool:
        """Whether the same request is expected to fail again, as for a revoked URL or an archived channel."""
        if self.status is None or self.status in _TEMPORARY_CLIENT_ERRORS:
            return False
        return self.status < HTTPStatus.INTERNAL_SERVER_ERROR


class Notifier:
    """The client for one configured receiver."""

    def __init__(self, settings: NotifierSettings, clock: Clock, cluster: str, run_probe: RunProbe) -> None:
        """Create a notifier and read its secret.

        Raises:
            HostEnvironmentError: The secret file is unreadable or invalid, or other users can read it.
        """
        self.name = settings.name
        self.type = settings.type
        self._only_failures = settings.only_failures
        self._console_url = settings.console_url
        secret = read_secret(settings)
        self._clock = clock
        self._cluster_id = cluster
        self._run_probe = run_probe
        if settings.type == SLACK:  # Slack's secret is the URL itself, and its requests are not signed.
            self._url = secret.decode()
            self._signing_key = b""
        else:
            self._url = settings.url
            self._signing_key = secret

    def wants(self, notice: Notice) -> bool:
        """Return whether the receiver gets a notice. In a chat, the message of a suite run speaks for its tasks."""
        if notice.unconfirmed_nodes is not None:
            return True
        if self.type == SLACK and (notice.origin is not None or notice.is_accepted):
            return False
        return not (self._only_failures and _has_ended_well(notice))

    async def send(self, notice: Notice, view: SuiteRunView | None = None, api_address: str | None = None) -> None:
        """Send a notice once, if the receiver wants it.

        Args:
            view: That of the notice's suite run, if the cluster has kept that.
            api_address: The HOST:PORT at which this peer serves the console.

        Raises:
            DeliveryError: The receiver did not respond with a 2xx status in time.
        """
        if not self.wants(notice):
            return
        link = None if view is None else report_link(view.id, self._console_url, api_address)
        headers = {
            "User-Agent": f"raftchaos/{VERSION}",
            "Content-Type": "application/json",
            ID_HEADER: global_notice_id(self._cluster_id, notice),
        }
        if self.type == SLACK:
            body = slack_body(self._cluster_id, notice, view, link)
        else:
            body = webhook_body(self._cluster_id, notice, view, link)
            headers[SIGNATURE_HEADER] = signature(self._signing_key, int(self._clock.wall()), body)
        request = {"url": self._url, "method": "POST", "headers": headers, "body": body.decode()}
        if proxy := _proxy_for(self._url):
            request["proxyUrl"] = proxy
        result = await self._run_probe(
            ResolvedProbe(self.name, http.PROBE.type, request, {"status": ["2xx"]}, timeout_seconds=NOTICE_TIMEOUT)
        )
        failure = result.failure
        status = None
        if isinstance(failure, UnexpectedStatus):
            status = failure.actual
            failure = replace(failure, redirect=None)  # An HTTP redirect may reveal the receiver's secret URL.
        if failure is not None:
            raise DeliveryError(describe_failure(failure), status, result.retry_after_seconds)


def _has_ended_well(notice: Notice) -> bool:
    if notice.suite_run is not None:
        outcome = notice.suite_run.outcome
        return outcome.exit_code == EXIT_CODES[Verdict.PASSED] and not outcome.counts.weaker
    # A service that an accepted failure has left broken gets a notice of its own.
    return notice.is_accepted or notice.verdict in (Verdict.PASSED, Verdict.OBSERVED)


def _proxy_for(url: str) -> str | None:
    """Return the proxy for a URL according to variables such as HTTPS_PROXY and NO_PROXY, or None."""
    parts = urlsplit(url)
    return None if proxy_bypass(parts.hostname or "") else getproxies().get(parts.scheme)


def read_secret(settings: NotifierSettings) -> bytes:
    """Return a notifier's secret. Raises `HostEnvironmentError` if it is unreadable, invalid or open to others."""
    path = absolute_path(settings.file)
    notifier_description = f"the notifier {settings.name}"
    check_private_file(path)
    try:
        secret = read_regular_file(path, _MAX_SECRET_BYTES + 1).strip()
    except OSError as error:
        raise HostEnvironmentError(
            f"cannot read the secret of {notifier_description} in {path}: {error.strerror}"
        ) from None
    if settings.type == SLACK:
        if not secret.isascii() or not is_secure_url(secret.decode("ascii", "replace")):
            raise HostEnvironmentError(f"found no valid URL for {notifier_description} in {path}, expected {URL_RULE}")
    elif not _MIN_SECRET_BYTES <= len(secret) <= _MAX_SECRET_BYTES:
        raise HostEnvironmentError(
            f"the secret of {notifier_description} in {path} has {len(secret)} bytes, "
            f"expected {_MIN_SECRET_BYTES} to {_MAX_SECRET_BYTES}",
            hint="`openssl rand -hex 32` generates a suitable secret",
        )
    return secret
