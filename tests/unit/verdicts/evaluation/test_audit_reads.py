"""Tests of which answers of a watched service are put down to an audit's reads of missing records."""

import pytest

from raftchaos.probes.results.service_activity import RouteActivity
from raftchaos.probes.spec.load_parameters import LoadParameters
from raftchaos.probes.spec.resolved import ResolvedLoad
from raftchaos.probes.spec.write_audit import WriteAuditSpec
from raftchaos.verdicts.evaluation.audit_reads import without_missing_records
from raftchaos.verdicts.evaluation.samples import ProbeSample
from tests.support.core.state_machine_driver import orchestration
from tests.support.service_records import activity, page


def judged_route(route: RouteActivity, read_path: str, missing_status: list[int] | None = None) -> RouteActivity:
    audit = WriteAuditSpec(read=f"http://shop{read_path}", missing_status=missing_status)
    load = ResolvedLoad("jobs", LoadParameters(url="http://shop/{record}", requests_per_second=1, audit=audit))
    sample = ProbeSample(0, ((0, 0),), service_activity=activity(route))
    return without_missing_records(sample, orchestration(load=(load,))).service_activity.routes[0]


@pytest.mark.parametrize(
    ("route", "read_path", "is_excused"),
    [
        ("GET /orders/{id}", "/orders/{record}", True),
        ("GET /orders/{id}", "/api/orders/{record}", True),
        ("GET /v1/orders/{id}", "/orders/{record}", True),
        ("GET /shops/{id}/orders", "/shops/7/orders?name={record}", True),
        ("GET /items/{id}", "/orders/{record}", False),
        ("GET /cart", "/{record}", False),
        ("GET /orders", "/orders", False),
        ("DELETE /orders/{id}", "/orders/{record}", False),
    ],
)
def test_only_the_route_of_the_reads_may_decline(route: str, read_path: str, is_excused: bool) -> None:
    assert judged_route(page(route, declined=2), read_path).declined == (0 if is_excused else 2)


@pytest.mark.parametrize(("missing_status", "server_errors"), [(None, 3), ([500], 0)])
def test_server_errors_count_unless_they_mean_a_missing_record(
    missing_status: list[int] | None, server_errors: int
) -> None:
    route = judged_route(page("GET /orders/{id}", server_errors=3), "/orders/{record}", missing_status)
    assert (route.server_errors, route.ended) == (server_errors, 5)
