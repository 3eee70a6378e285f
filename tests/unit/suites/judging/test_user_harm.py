"""Whose requests a cell counts."""

from msgspec.structs import replace

from raftchaos.experiments.cells import CellPosition, FaultKind
from raftchaos.experiments.probe_summaries import RequestCounts
from raftchaos.measurements.probe_failures import UnexpectedStatus
from raftchaos.probes.spec.resolved import ResolvedProbe, SourcePolicy
from raftchaos.suites.judging.compact import decode_judgment, encode_judgment
from raftchaos.suites.judging.judge import judge_cell
from raftchaos.suites.judging.user_harm import UserHarm, measure_harm
from raftchaos.verdicts.wording.service_sentences import describe_requests
from tests.support.report.watched_reports import CHECK, Script, checks, serves, service_probe, watched_report

POOL = (service_probe("pool", "db"), serves(server_errors=10, slowest_ms=900))
SHOP = service_probe("shop", "pool", "caller")
FRONT = service_probe("front", "shop", "caller")
FAILING_CHECKS = checks(UnexpectedStatus(503, ("200",)))


def harm(*watchers: tuple[ResolvedProbe, Script]) -> UserHarm:
    return measure_harm("pool", *watched_report(*watchers))


def test_the_front_counts_and_the_hops_behind_it_do_not() -> None:
    front = serves(good=8, server_errors=2, slowest_ms=70)
    measured = harm(POOL, (SHOP, serves(server_errors=10)), (FRONT, front), (CHECK, FAILING_CHECKS))
    assert measured == UserHarm(RequestCounts(210, failed=20), 70, "front")


def test_the_checks_speak_for_a_front_that_cannot_be_read() -> None:
    hops = (POOL, (SHOP, serves(server_errors=10)), (FRONT, serves(0)))
    assert harm(*hops, (CHECK, checks())) == UserHarm(RequestCounts(20), 20, None, are_own_requests=True)
    assert harm(*hops).service == "shop"


def test_checks_count_if_their_failed_requests_never_reached_the_front() -> None:
    measured = harm(POOL, (SHOP, serves()), (CHECK, FAILING_CHECKS))
    assert (measured.requests, measured.are_own_requests) == (RequestCounts(20, failed=10), True)


def test_harm_to_an_instance_that_the_front_hides_is_no_harm_to_the_users() -> None:
    instance_check = replace(CHECK, source_nodes=SourcePolicy.TARGETS)
    assert harm(POOL, (SHOP, serves()), (instance_check, FAILING_CHECKS)).requests == RequestCounts(210)


def test_of_several_fronts_the_most_harmed_one_counts() -> None:
    admin = (service_probe("admin", "pool", "caller"), serves(1, server_errors=1))
    assert harm(POOL, (SHOP, serves()), admin).service == "admin"


def test_a_service_without_callers_counts_all_of_its_instances() -> None:
    others = (service_probe("pool", "db", "otherInstances"), serves())
    assert harm(POOL, others) == UserHarm(RequestCounts(420, failed=100), 900, "pool")


def test_services_that_call_each_other_still_have_counts() -> None:
    cycle = (service_probe("shop", "front", "caller"), serves())
    assert harm(POOL, (SHOP, serves()), (FRONT, serves()), cycle).requests is not None


def test_a_stored_cell_says_where_its_requests_were_counted() -> None:
    position = CellPosition("pool", "db", FaultKind.DOWN)
    for callers, service in (((), "pool"), (((SHOP, serves(server_errors=1)),), "shop")):
        cell = decode_judgment(encode_judgment(judge_cell(position, *watched_report(POOL, *callers)).judgment))
        assert cell.counted_at == service
    text = describe_requests(cell.requests, is_broken=False, caller=cell.counted_at)
    assert text == "Of 120 requests to shop since the first fault, 10 failed."


def test_nothing_is_counted_where_nothing_was_read() -> None:
    assert harm((POOL[0], serves(0))) == UserHarm()
