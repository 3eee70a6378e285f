"""Lets a command query Prometheus from this machine, with the client that the peers use, and words its failures."""

import contextlib
import math
import os
from collections.abc import Iterator, Mapping
from typing import Final
from urllib.parse import urlsplit

from raftchaos.analytics.inputs.prometheus import FEWER_SERIES_HINT
from raftchaos.analytics.results.resources import SeriesValue
from raftchaos.analytics.spec.objective import PrometheusSource
from raftchaos.common.errors import UsageError
from raftchaos.measurements import probe_failures
from raftchaos.measurements.probe_failure_text import describe_failure
from raftchaos.probes.access.interface import ProbePolicy, ProbeUnavailableError
from raftchaos.probes.catalog.base import WebParameters, is_url
from raftchaos.probes.metrics.client import PrometheusClient, RequestLimits
from raftchaos.probes.runtime.access import DirectAccess

TOKEN_VARIABLE: Final = "RAFTCHAOS_PROMETHEUS_TOKEN"
_ACCESS_HINT: Final = (
    f"give the server's address, such as http://localhost:9090; {TOKEN_VARIABLE} may hold a bearer token, "
    "and --header may name a tenant"
)
_REQUEST_LIMITS: Final = RequestLimits(
    timeout_seconds=130.0,  # By default, Prometheus gives up on a query after two minutes.
    max_response_bytes=32 * 1024 * 1024,
    max_wait_seconds=30.0,
)


@contextlib.contextmanager
def prometheus_client(url: str, headers: Mapping[str, str]) -> Iterator[PrometheusClient]:
    """Yield a client for a server. Raises UsageError for an invalid address or header, and if a request fails."""
    # No message quotes the address or a header, since they may contain credentials.
    if not is_url(url):
        raise UsageError("--prometheus must begin with http:// or https:// and a host", hint=_ACCESS_HINT)
    address = urlsplit(url)._replace(query="", fragment="")
    token = os.environ.get(TOKEN_VARIABLE, "").strip()
    if token and "@" not in address.netloc:
        headers = {"Authorization": f"Bearer {token}", **headers}
    if not all(text.isascii() and text.isprintable() for header in headers.items() for text in header):
        raise UsageError("the token or a header for Prometheus is malformed", hint=_ACCESS_HINT)
    server = WebParameters(url=address.geturl(), headers=dict(headers))
    # The address policy protects a peer from its users. Here, the user's own machine connects.
    access = DirectAccess(ProbePolicy(allow_link_local=True))
    try:
        yield PrometheusClient(server, access, _REQUEST_LIMITS)
    except ProbeUnavailableError as error:
        message = f"cannot query Prometheus: {describe_failure(error.failure)}"
        raise UsageError(message, hint=_hint_for(error.failure)) from None


async def present_values(source: PrometheusSource) -> list[SeriesValue]:
    """Return the present, finite values of a query that needs no secret of a peer. Raises UsageError."""
    with prometheus_client(source.url, source.tenant_headers) as client:
        result = await client.query(source.query)
    values = [SeriesValue(series.metric, float(series.value[1])) for series in result if series.value is not None]
    return [value for value in values if math.isfinite(value.value)]


def _hint_for(failure: probe_failures.ProbeFailure) -> str:
    match failure:
        case probe_failures.QueryRejected() | probe_failures.UnsupportedResultType():
            return "correct the query; if the server asks for a tenant, name it with --header"
        case probe_failures.MonitoringResponseTooLarge():
            return FEWER_SERIES_HINT
        case probe_failures.MonitoringBusy():
            return "try again after that pause"
        case probe_failures.PartialMonitoringResponse():
            return "remove the cause of that warning, since the missing data would change the result"
        case probe_failures.MonitoringFailed() | probe_failures.MeasurementTimeout():
            return "check the server, and if it ran out of time, make the query cheaper"
        case _:
            return _ACCESS_HINT
