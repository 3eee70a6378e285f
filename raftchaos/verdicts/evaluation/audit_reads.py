"""Keep the reads of an audit from counting against the service that answers them.

A `service` probe takes a sudden majority of 404s on a route for failures. But an audit that asks for a waiting or a
lost job is rightly told that there is none, and judges that answer itself.
"""

from http import HTTPStatus

from msgspec.structs import replace

from raftchaos.experiments.resolved import ResolvedOrchestration
from raftchaos.probes.catalog.http_requests import split_origin
from raftchaos.probes.results.service_activity import RouteActivity
from raftchaos.probes.spec.write_audit import RECORD_PLACEHOLDER, WriteAuditSpec
from raftchaos.verdicts.evaluation.samples import ProbeSample


def without_missing_records(sample: ProbeSample, orchestration: ResolvedOrchestration) -> ProbeSample:
    """Return a sample in which the answer "no such record" is a good one on the routes that audits read."""
    activity = sample.service_activity
    if activity is None:
        return sample
    for load in orchestration.load:
        audit = load.parameters.audit
        if audit is not None and RECORD_PLACEHOLDER in audit.read:
            routes = tuple(_excuse(route, audit) for route in activity.routes)
            activity = replace(activity, routes=routes)
    return replace(sample, service_activity=activity)


def _excuse(route: RouteActivity, audit: WriteAuditSpec) -> RouteActivity:
    if not ((route.declined or route.server_errors) and _is_read_route(route.route, audit.read)):
        return route
    if any(status >= HTTPStatus.INTERNAL_SERVER_ERROR for status in audit.missing_status or ()):
        return replace(route, good=route.good + route.server_errors, server_errors=0, declined=0)
    return replace(route, declined=0)


def _is_read_route(route: str, read_url: str) -> bool:
    """Return whether a route may be that of the reads. A proxy in between may add or remove a prefix of the path."""
    method, _, route_path = route.partition(" ")
    read_path, _, _ = split_origin(read_url)[1].partition("?")
    pairs = zip(reversed(route_path.strip("/").split("/")), reversed(read_path.strip("/").split("/")), strict=False)
    return method == "GET" and all(seen == read or _is_same_variable(seen, read) for seen, read in pairs)


def _is_same_variable(route_segment: str, read_segment: str) -> bool:
    """Return whether a route has an identifier where the URL has a record's name, a captured value or a number."""
    return "{" in route_segment and ("{" in read_segment or any(map(str.isdigit, read_segment)))
