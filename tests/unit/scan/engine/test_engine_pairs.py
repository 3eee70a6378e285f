"""Races of two different requests in the simulated shop, which must give a finding if and only if they do damage."""

import itertools

import pytest
from aiohttp import web

from raftchaos.common.verdict import Verdict
from raftchaos.scan.history.requests import History
from raftchaos.scan.model.cases import Gap, GapKind
from raftchaos.scan.procedures.request import FlowRun
from raftchaos.scan.results.scan_result import ScanResult
from raftchaos.scan.results.sites import SiteKind
from raftchaos.scan.wording.summary import build_scan_report
from tests.support.scanned_services import obstacles
from tests.support.simulated_shop.scans import SimulatedShop

PAIRS = ["race_condition.pair"]


def raced_pairs(result: ScanResult) -> set[tuple[str, str]]:
    sites = (counted for counted in result.sites if counted.kind is SiteKind.PAIR and counted.reason is None)
    return {(counted.site.request, counted.site.event) for counted in sites}


@pytest.mark.parametrize(
    ("flow", "cause", "harm"),
    [
        pytest.param(
            "open_ticket approve pay_fee",
            "POST /approve beside POST /pay_fee:tickets",
            "leave a wrong tickets.state",
            marks=pytest.mark.simulation,
        ),
        ("open_order bill", "two users at POST /bill:bills", "get the same bills.number"),
        pytest.param(
            "open_ticket accept retract",
            "POST /accept beside POST /retract:tickets",
            "leave a wrong tickets.state",
            marks=pytest.mark.simulation,
        ),
        pytest.param(
            "open_order settle archive",
            "POST /settle beside POST /archive:POST /charges",
            "duplicate the call POST /charges",
            marks=pytest.mark.simulation,
        ),
        pytest.param(
            "open_ticket retitle save_ticket",
            "POST /retitle beside POST /save_ticket:tickets",
            "lose an update of tickets.title",
            marks=pytest.mark.simulation,
        ),
        pytest.param(
            "open_ticket tag_red tag_blue",
            "POST /tag_red beside POST /tag_blue:tickets",
            "lose an update of tickets.tags",
            marks=pytest.mark.simulation,
        ),
    ],
)
async def test_a_pair_does_damage_and_is_found_and_replayed_until_it_is_repaired(
    shop: SimulatedShop, flow: str, cause: str, harm: str
) -> None:
    (finding,) = (await shop.scan(flow, PAIRS)).findings
    damaged_names = shop.damaged_names(flow)

    assert finding.fingerprint == f"race_condition:{cause}"
    assert harm in finding.description.title
    assert damaged_names
    assert (await shop.scan(flow, replay=finding)).has_replayed_finding
    assert shop.damaged_names(flow) > damaged_names

    await shop.repair()
    result = await shop.scan(flow, PAIRS)

    assert build_scan_report(result).verdict is Verdict.PASSED
    assert set(finding.details.pair) in map(set, raced_pairs(result))
    assert build_scan_report(await shop.scan(flow, replay=finding)).verdict is Verdict.PASSED
    assert not shop.damaged_names(flow)


@pytest.mark.simulation
@pytest.mark.parametrize("flow", ["open_ticket assign escalate", "open_ticket touch_ticket drop_ticket"])
async def test_a_pair_passes_if_one_request_is_refused_or_its_row_is_gone(shop: SimulatedShop, flow: str) -> None:
    result = await shop.scan(flow, PAIRS)

    assert build_scan_report(result).verdict is Verdict.PASSED
    assert tuple(f"POST /{handler}" for handler in flow.split()[1:]) in raced_pairs(result)


@pytest.mark.simulation
async def test_a_flow_that_cannot_run_twice_at_once_passes_and_is_told_what_it_needs(shop: SimulatedShop) -> None:
    result = await shop.scan("start_shift bill end_shift", ["race_condition"])

    report = build_scan_report(result)
    assert [case.gap_kind for case in result.not_tested if case.reason == Gap.ONE_RUN_AT_A_TIME] == [
        GapKind.OUT_OF_SCOPE
    ]
    assert not raced_pairs(result)
    assert sum("its own account" in line for line in report.not_tested) == 1


@pytest.mark.simulation
@pytest.mark.parametrize(
    ("flow", "later_requests"),
    [
        pytest.param("open_order bill", 2, id="the second user does not reach the pair"),
        pytest.param("open_ticket approve pay_fee", 1, id="the later step fails when it comes first"),
    ],
)
async def test_a_pair_is_raced_although_its_first_serial_run_has_failed_by_chance(
    shop: SimulatedShop, flow: str, later_requests: int
) -> None:
    counts: list[int] = []

    def ends_at_last_step(history: History, run: FlowRun) -> bool:
        counts.append(shop.response_count)
        return history.trial.request == f"POST /{flow.split()[-1]}"

    await shop.scan(flow, PAIRS, on_trial=ends_at_last_step)
    failing_number = counts[-1] - later_requests
    numbers = itertools.count(1)
    shop.service.refuse = lambda: web.Response(status=503) if next(numbers) == failing_number else None

    assert (await shop.scan(flow, PAIRS)).findings


@pytest.mark.simulation
async def test_pairs_follow_the_first_races_and_a_scan_that_ends_among_them_does_not_pass(
    shop: SimulatedShop,
) -> None:
    await shop.repair()

    def ends_at_first_pair(history: History, run: FlowRun) -> bool:
        return history.trial.pair is not None

    result = await shop.scan("open_ticket approve pay_fee", ["race_condition"], on_trial=ends_at_first_pair)

    commit_points, pairs = (result.coverage[kind] for kind in (SiteKind.COMMIT_POINT, SiteKind.PAIR))
    assert commit_points.untested == 0
    assert pairs.untested == pairs.total > 0
    assert obstacles(result)


@pytest.mark.simulation
async def test_a_replay_tries_only_the_pair_of_its_finding(shop: SimulatedShop) -> None:
    flow = "open_ticket approve pay_fee tag_red"
    (finding,) = (await shop.scan(flow, PAIRS)).findings
    await shop.repair()
    pairs = set()

    await shop.scan(flow, replay=finding, on_trial=lambda history, run: pairs.add(history.trial.pair))

    assert [set(pair.steps) for pair in pairs] == [set(finding.details.pair)]


@pytest.mark.simulation
async def test_a_pair_passes_although_only_its_first_serial_run_has_made_some_write(shop: SimulatedShop) -> None:
    result = await shop.scan("open_ticket escalate nudge", PAIRS)

    assert shop.database.query("SELECT name FROM notes")
    assert build_scan_report(result).verdict is Verdict.PASSED


async def test_the_flow_does_not_go_on_without_a_step_that_was_kept_back(shop: SimulatedShop) -> None:
    await shop.scan("open_ticket touch_ticket drop_ticket", PAIRS)

    refused = "SELECT name FROM responses WHERE path = '/touch_ticket' AND status = 404"
    assert shop.database.query(refused)
    assert not shop.database.query(f"{refused} EXCEPT SELECT name FROM responses WHERE path = '/open_ticket'")


@pytest.mark.simulation
async def test_one_run_of_the_flow_serves_several_pairs(shop: SimulatedShop) -> None:
    await shop.repair()
    pairs_by_run: dict[FlowRun, set[object]] = {}

    def note_pair(history: History, run: FlowRun) -> None:
        pairs_by_run.setdefault(run, set()).add(history.trial.pair)

    await shop.scan("open_ticket approve pay_fee tag_red tag_blue", PAIRS, on_trial=note_pair)

    assert max(map(len, pairs_by_run.values())) > 1


async def test_the_leftover_of_the_opposite_order_does_not_block_the_next_run(shop: SimulatedShop) -> None:
    result = await shop.scan("take_desk free_desk", PAIRS)

    assert result.stopped_by is None
    assert ("POST /take_desk", "POST /free_desk") in raced_pairs(result)
    assert not result.findings
    assert not shop.damaged_names("free_desk")
