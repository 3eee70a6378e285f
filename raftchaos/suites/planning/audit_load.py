"""The load with a write audit that `raftchaos init --service --audit` adds to each experiment.

Traffic shows that a worker has resumed, but not that it has lost no job. The audit queues numbered jobs, and looks for
their results after the faults.
"""

from typing import Final

from raftchaos.common.errors import UsageError
from raftchaos.onboarding.http_request import HttpRequest, Json, origin_of, resolve_link
from raftchaos.probes.catalog.base import is_url
from raftchaos.probes.spec.write_audit import RECORD_PLACEHOLDER
from raftchaos.reports.fixes import AUDIT_EXAMPLE

_LOAD_NAME: Final = "audited jobs"
_REQUESTS_PER_SECOND: Final = 1
"""Each short outage meets about three jobs at this rate, and a run leaves only some hundred records behind."""


def audit_load(write: HttpRequest, read_url: str, application_spec: Json | None) -> Json:
    """Return an entry of an experiment's `load`.

    Args:
        write: The request that queues a job.
        read_url: The URL, or the path at the origin of `write`, that shows the results of finished jobs.
        application_spec: The application, if there is one. Requests to its address get its headers and its login.

    Raises:
        UsageError: The write does not name its record, or `read_url` is no URL.
    """
    if RECORD_PLACEHOLDER not in write.url + (write.body or ""):
        raise UsageError(
            f"the first request of --audit has no {RECORD_PLACEHOLDER}, which stands for the name of the job",
            hint=f"for example: {AUDIT_EXAMPLE}",
        )
    read = resolve_link(write.origin, read_url)
    if read is None or not is_url(read) or " " in read:
        raise UsageError(
            "the second value of --audit is neither a URL nor a path", hint=f"for example: {AUDIT_EXAMPLE}"
        )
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
