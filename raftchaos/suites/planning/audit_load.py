"""The load with a write audit that stands for a job audit of a suite or of one of its services.

Traffic shows that a worker has resumed, but not that it has lost no job. The audit queues numbered jobs, and looks for
their results.
"""

from typing import Final

from raftchaos.common.errors import UsageError
from raftchaos.onboarding.http_request import Json, origin_of, resolve_link
from raftchaos.probes.catalog.base import is_url

AUDIT_NAME: Final = "audited jobs"
_JOBS_PER_SECOND: Final = 1
"""Each short outage meets about three jobs at this rate, and a run leaves only some hundred records behind."""
_SESSION_FIELDS: Final = ("login", "caFile", "verify")
_REQUEST_FIELDS: Final = ("body", "form", "sequence", "expect", "timeoutSeconds", *_SESSION_FIELDS)


def audit_load(audit: Json, application_spec: Json | None) -> Json:
    """Return an entry of an experiment's `load`.

    Args:
        audit: The `audit` of a service in a ChaosSuite, or an entry of its `checks` that has `read`.
        application_spec: The application, if there is one. Requests to its address get its headers, login and CA.

    Raises:
        UsageError: Its `read` is neither a URL nor a path.
    """
    origin = origin_of(audit["url"])
    read = resolve_link(origin, audit["read"])
    if read is None or not is_url(read) or " " in read:
        raise UsageError("the address at which the audit reads must be a URL or a path")
    shared: Json = {}
    if application_spec is not None and origin_of(application_spec["baseUrl"]) == origin:
        shared = application_spec
    headers = {**(shared.get("headers") or {}), **(audit.get("headers") or {})}
    fields = {key: shared[key] for key in _SESSION_FIELDS if shared.get(key) is not None}
    fields |= {key: audit[key] for key in _REQUEST_FIELDS if audit.get(key) is not None}
    settling = {} if audit.get("settleSeconds") is None else {"settleSeconds": audit["settleSeconds"]}
    return {
        "name": AUDIT_NAME,
        "method": audit.get("method") or "GET",
        "url": audit["url"],
        **({"headers": headers} if headers else {}),
        **fields,
        "requestsPerSecond": audit.get("jobsPerSecond") or _JOBS_PER_SECOND,
        "audit": {"read": read, **settling},
    }
