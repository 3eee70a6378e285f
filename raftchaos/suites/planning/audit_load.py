"""The load with a write audit that a service's `audit` adds to each of its experiments.

Traffic shows that a worker has resumed, but not that it has lost no job. The audit queues numbered jobs, and looks for
their results after the faults.
"""

from typing import Final

from raftchaos.common.errors import UsageError
from raftchaos.onboarding.http_request import HttpRequest, Json, origin_of, resolve_link
from raftchaos.probes.catalog.base import is_url

_LOAD_NAME: Final = "audited jobs"
_REQUESTS_PER_SECOND: Final = 1
"""Each short outage meets about three jobs at this rate, and a run leaves only some hundred records behind."""


def audit_load(audit: Json, application_spec: Json | None) -> Json:
    """Return an entry of an experiment's `load`.

    Args:
        audit: The `audit` of a service in a ChaosSuite.
        application_spec: The application, if there is one. Requests to its address get its headers and its login.

    Raises:
        UsageError: Its `read` is neither a URL nor a path.
    """
    write = HttpRequest(audit["url"], audit.get("method") or "GET", audit.get("headers") or {}, audit.get("body"))
    read = resolve_link(write.origin, audit["read"])
    if read is None or not is_url(read) or " " in read:
        raise UsageError("the address at which the audit reads must be a URL or a path")
    shared: Json = {}
    if application_spec is not None and origin_of(application_spec["baseUrl"]) == write.origin:
        shared = application_spec
    optional_fields = {
        "headers": {**shared.get("headers", {}), **write.headers},
        "login": shared.get("login"),
        "body": write.body,
    }
    return {
        "name": _LOAD_NAME,
        "method": write.method,
        "url": write.url,
        **{name: value for name, value in optional_fields.items() if value},
        "requestsPerSecond": _REQUESTS_PER_SECOND,
        "audit": {"read": read},
    }
