"""The `checks` of a ChaosSuite, and the `audit` of one of its services: the requests that the system's users need."""

from typing import Annotated, Any, Final

from msgspec import Meta

from raftchaos.common import limits
from raftchaos.common.schema.base import SpecModel
from raftchaos.common.schema.secrets import SECRET_URL
from raftchaos.common.schema.values import HttpToken, Name, RequestBody
from raftchaos.common.schema.violations import FieldConflict, InvalidValue, Violation
from raftchaos.probes.catalog import CheckName, http
from raftchaos.probes.catalog.base import FilePath, ProbeHeaders, Url
from raftchaos.probes.catalog.grpc import GrpcMessage, HealthService
from raftchaos.probes.catalog.http_requests import Form, Login, RequestSequence
from raftchaos.probes.spec.write_audit import RECORD_PLACEHOLDER

MAX_CHECKS: Final = 8

_ReadAddress = Annotated[str, Meta(max_length=limits.MAX_PATH_LENGTH), SECRET_URL]
_CaFile = Annotated[
    FilePath | None, "PEM file on the sending node with the CA certificates to trust instead of the system's."
]
_JobRate = Annotated[
    Annotated[float, Meta(ge=0.05, le=100)] | None, "Number of jobs that an audit queues each second; default 1."
]
_SettleSeconds = Annotated[
    Annotated[float, Meta(ge=0, le=limits.MAX_STEP_DURATION)] | None,
    "The longest time that a job of an audit usually takes; default 15. Each cell waits this long after its faults.",
]
_MISSING_RECORD: Final = InvalidValue(
    f"a url or a body with {RECORD_PLACEHOLDER}, which stands for the name of the job"
)


class SuiteCheck(SpecModel):
    """A request that the system's users need. With `read`, it queues a job, and the check is an audit."""

    url: Annotated[Url, "URL that every cell requests. It must work before and after the faults."]
    type: Annotated[CheckName, "http (the default), or grpc for a call of the health check or of the URL's method."] = (
        "http"
    )
    method: Annotated[HttpToken, "Method of the request; default GET."] = "GET"
    headers: Annotated[ProbeHeaders | None, "Headers of the request. A value may be `{valueFrom: NAME}`."] = None
    body: Annotated[RequestBody | None, "Body of the request: text, or data that is sent as JSON."] = None
    form: Form = None
    login: Login = None
    sequence: RequestSequence = None
    message: GrpcMessage = None
    service: HealthService = None
    expect: Annotated[dict[str, Any] | None, "The expected response, as in a probe of the same type."] = None
    ca_file: _CaFile = None
    verify: Annotated[bool, "Whether the server's certificate is verified; default true."] = True
    node: Annotated[
        Name | None, "The node that sends it. A loopback URL needs one if the services run on different nodes."
    ] = None
    timeout_seconds: Annotated[
        Annotated[float, Meta(gt=0, le=60)] | None, "How long to wait for a response; default 3, and 5 for an audit."
    ] = None
    keep_alive: Annotated[
        bool, "Whether every second request uses a kept connection, as browsers do; default true. Not for an audit."
    ] = True
    read: Annotated[
        _ReadAddress | None,
        "URL or path that shows the finished jobs. The url or the body then has {record}, the name of the job.",
    ] = None
    jobs_per_second: _JobRate = None
    settle_seconds: _SettleSeconds = None

    def validate(self) -> Violation | None:
        names_job = RECORD_PLACEHOLDER in f"{self.url} {self.body} {self.form} {self.sequence}"
        if self.read is None:
            if names_job or self.jobs_per_second is not None or self.settle_seconds is not None:
                return FieldConflict("`read`, the address at which an audit finds its finished jobs")
            return None
        is_plain_request = self.type == http.PROBE.type and self.message is None and self.service is None
        if not (self.keep_alive and is_plain_request):
            return FieldConflict("no keepAlive, type, message or service together with `read`")
        return None if names_job else _MISSING_RECORD


class ServiceAudit(SpecModel):
    """The requests that show whether a service loses jobs."""

    url: Annotated[Url, "URL of the request that queues a job. It or the body has {record}, the job's name."]
    method: Annotated[HttpToken, "Method of that request; default GET."] = "GET"
    headers: Annotated[ProbeHeaders | None, "Headers of that request, besides those of the application."] = None
    body: Annotated[RequestBody | None, "Body of that request."] = None
    read: Annotated[_ReadAddress, "URL or path that shows the finished jobs."]
    ca_file: _CaFile = None
    jobs_per_second: _JobRate = None
    settle_seconds: _SettleSeconds = None

    def validate(self) -> Violation | None:
        return None if RECORD_PLACEHOLDER in f"{self.url} {self.body}" else _MISSING_RECORD
