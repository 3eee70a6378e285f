"""Tests of saving, planning and editing suites over HTTP."""

import json
from typing import Any

import pytest

from raftchaos.client.messages.suite_plans import LeftOutEvent, LeftOutService, UnknownName
from raftchaos.cluster.state_machine.commands import SaveSuite
from raftchaos.common.errors import Conflict, InvalidDocument, NotFound, Refused, UsageError
from raftchaos.common.identity.impersonation import Impersonation
from raftchaos.experiments.suite_plan import CellEvent
from raftchaos.experiments.suites import SystemPart
from raftchaos.experiments.validation.loader import parse_submission, parse_suite
from raftchaos.faults.spec.traffic_access import Consent
from tests.support.api.secured_peer import SecuredPeer, bearer_header
from tests.support.fakes.fake_peer import ServedPeers
from tests.support.planned_suites import SHOP_LINKS, show_system, suite_file
from tests.support.service_maps import APPLICATION

SHOP = {"shop": {"dependencies": ["db", "cache"]}}


@pytest.fixture
def watches(served: ServedPeers, monkeypatch: pytest.MonkeyPatch) -> list[int]:
    return show_system(served, SHOP_LINKS, monkeypatch)


async def test_a_watch_is_remembered(served: ServedPeers, monkeypatch: pytest.MonkeyPatch) -> None:
    show_system(served, {"shop": ["db"]}, monkeypatch)
    await served.client.watch_services(1)
    show_system(served, {"shop": ["cache"]}, monkeypatch)
    watched = await served.client.watch_services(1)
    assert [link.dependency for link in watched.service_map.links] == ["cache"]
    shop = next(service for service in watched.seen if service.name == "shop")
    assert [link.dependency for link in shop.links] == ["cache", "db"]


async def test_saving_watches_only_for_a_service_that_was_never_seen(served: ServedPeers, watches: list[int]) -> None:
    document = suite_file(services={"shop": {**SHOP["shop"], "application": APPLICATION}}, schedule="0 3 * * *")
    first = await served.client.save_suite(document)
    second = await served.client.save_suite(document)
    assert len(watches) == 1
    assert first.digest == second.digest
    assert first.links == (SystemPart("shop", "cache"), SystemPart("shop", "db"))
    assert first.cell_count == first.counts.not_run == len(first.experiments) > 0
    assert "shop-db-slow" in first.experiments
    assert await served.client.suite_matrix("staging") is None


async def test_an_edit_keeps_the_handwritten_experiments(
    served: ServedPeers, watches: list[int], document: dict[str, Any]
) -> None:
    name = document["metadata"]["name"]
    saved = await served.client.save_suite(suite_file(services=SHOP, experiments=[document]))
    read = await served.client.suite_document("staging")
    assert read.document["spec"] == {"services": SHOP, "savedExperiments": [name]}
    assert (await served.client.save_suite(read.document)).digest == saved.digest == read.digest

    edited = suite_file(**read.document["spec"], never=["cache"])
    for _ in range(2):  # The second request stands for a retry.
        view = await served.client.save_suite(edited, replaced_digest=read.digest)
    assert view.links == (SystemPart("shop", "db"),)
    assert name in view.experiments
    with pytest.raises(Conflict, match="after you had read it"):
        await served.client.save_suite(read.document, replaced_digest=read.digest, may_replace=True)
    await served.client.run_suite(edited, run_id="run")
    assert served.log.newest_state().suite_runs["run"].suite.experiment(name) is not None
    with pytest.raises(UsageError, match="both in `savedExperiments` and written out"):
        await served.client.save_suite(suite_file(savedExperiments=[name], experiments=[document]))
    with pytest.raises(UsageError, match="no experiment of that name is saved"):
        await served.client.run_suite(suite_file(savedExperiments=["other"]))


async def test_only_a_saved_experiment_may_hit_all_nodes_without_naming_them(
    served: ServedPeers, document: dict[str, Any]
) -> None:
    document["spec"]["steps"][0]["scenario"] = "cpu_load"
    suite = suite_file(experiments=[document])
    for send in (served.client.save_suite, served.client.run_suite, served.client.plan_suite):
        with pytest.raises(Refused, match="slow-payments: the experiment names no target"):
            await send(suite)
    served.peers[0].write(SaveSuite(parse_suite(suite, "a suite of an earlier release")))
    edited = suite_file(savedExperiments=["slow-payments"], schedule="0 3 * * *")
    assert (await served.client.save_suite(edited, may_replace=True)).experiments == ("slow-payments",)


@pytest.mark.parametrize("view", ["document", "plan?cell=shop-db-restart"])
async def test_a_viewer_sees_no_credential(secured: SecuredPeer, view: str) -> None:
    requests = [{"name": "pay", "path": "/pay?sig=secret-1", "method": "POST", "form": {"pin": "secret-2"}}]
    shop = {
        "dependencies": ["db"],
        "restartCommands": {"db": "again --token secret-3"},
        "application": {**APPLICATION, "headers": {"X-Key": "secret-4"}, "requests": requests},
        "audit": {"url": "http://ada:secret-5@jobs.example/{record}", "body": "secret-6", "read": "/done?k=secret-7"},
    }
    checks = [{"url": "http://ada:secret-8@shop.example/"}]
    suite = suite_file(services={"shop": shop}, checks=checks, allow=["restartDependency"])
    secured.peer.write(SaveSuite(parse_suite(suite, "suite.yaml")))
    for role, expected in (("viewer", []), ("operator", list(range(1, 9)))):
        headers = bearer_header(secured.token(role))
        status, body = await secured.ask("GET", f"/api/v1/suites/staging/{view}", headers=headers)
        assert status == 200
        assert [number for number in range(1, 9) if f"secret-{number}" in json.dumps(body)] == expected


async def test_planned_cells_run_on_behalf_of_the_user(served: ServedPeers, watches: list[int]) -> None:
    user = Impersonation("ada")
    await served.client.save_suite(suite_file(services=SHOP), impersonation=user)
    assert served.log.newest_state().suites["staging"].suite.impersonation == user


@pytest.mark.parametrize(
    ("spec", "error", "message"),
    [
        ({"services": {}}, UsageError, "has no cell"),
        ({"services": SHOP, "never": ["shop"]}, UsageError, "has no cell"),
        ({"services": SHOP, "checks": [{"url": "http://localhost/", "node": "node1"}]}, UsageError, "node node1"),
        ({"services": SHOP, "never": ["billing\n"]}, InvalidDocument, "on one line"),
        ({"services": SHOP, "windowSeconds": 60}, UsageError, "has no room for"),
        ({"services": {"shop": {"dependencies": ["db"], "objectives": ["latency"]}}}, Refused, "objective latency"),
        (
            {
                "services": {
                    "shop": {"application": {**APPLICATION, "headers": {"Authorization": "Bearer 0123456789abcdef"}}}
                }
            },
            InvalidDocument,
            "services.shop",
        ),
    ],
)
async def test_a_suite_that_could_never_run_is_refused(
    served: ServedPeers, watches: list[int], spec: dict[str, Any], error: type[Exception], message: str
) -> None:
    for send in (served.client.save_suite, served.client.run_suite):
        with pytest.raises(error, match=message):
            await send(suite_file(**spec))


async def test_a_plan_says_what_is_left_out_and_why(served: ServedPeers, watches: list[int]) -> None:
    await served.client.watch_services(1)
    document = suite_file(
        services={"shop": {"dependencies": ["db", "billing"]}},
        allow=["restartDependency"],
        never=["billing", "ngnix"],
        skip=[{"service": "shop", "event": "slow"}],
        accepted=[{"dependency": "db", "event": "long outage", "reason": "It is being replaced."}],
        windowSeconds=190,
    )
    plan = await served.client.plan_suite(document)
    assert len(watches) == 1
    assert not served.log.newest_state().suites
    assert {cell.event: cell.acceptance for cell in plan.cells} == {
        CellEvent.SHORT_OUTAGE: None,
        CellEvent.LONG_OUTAGE: "It is being replaced.",
        CellEvent.FAILOVER: None,
    }
    assert plan.runs_per_pass > 1
    assert plan.refusal is None
    assert plan.untested == (SystemPart("nginx"), SystemPart("shop", "cache"))
    assert plan.unknown_names == (UnknownName(name="ngnix", field="never", suggestion="nginx"),)
    assert LeftOutService("billing", "never") in plan.left_out_services
    assert {
        LeftOutEvent("shop", "billing", "never"),
        LeftOutEvent("shop", "db", "skip", CellEvent.SLOW),
        LeftOutEvent("shop", "db", "reachesNever", CellEvent.RESTART),
        LeftOutEvent("shop", "db", "dnsBesideOtherLinks"),
    } <= set(plan.left_out_events)


async def test_a_plan_has_the_experiment_of_one_cell(served: ServedPeers, watches: list[int]) -> None:
    await served.client.save_suite(suite_file(services=SHOP))
    plan = await served.client.plan_suite("staging", cell="shop-db-slow")
    cell = parse_submission(plan.cell_document, "the cell").cell
    assert cell is not None
    assert (cell.service, cell.dependency, cell.fault) == ("shop", "db", "slow")
    with pytest.raises(NotFound, match="no cell 'shop-db-slo'"):
        await served.client.plan_suite("staging", cell="shop-db-slo")


async def test_a_proposal_adds_what_is_untested(served: ServedPeers, watches: list[int]) -> None:
    proposal = await served.client.propose_suite(allow=[Consent.RESTART_SERVICE])
    assert proposal.suite is not None
    assert proposal.suite["spec"] == {
        "allow": ["restartService"],
        "services": {name: {"dependencies": sorted(dependencies)} for name, dependencies in SHOP_LINKS.items()},
    }
    saved = await served.client.save_suite(proposal.suite)
    assert saved.experiments == tuple(cell.experiment for cell in proposal.cells)

    document = suite_file(services={"shop": {"dependencies": "db", "optional": "db"}, "nginx": None}, never="billing")
    extended = await served.client.propose_suite(document)
    assert extended.suite == suite_file(
        services={"shop": {"dependencies": ["db", "cache"], "optional": "db"}, "nginx": {"dependencies": ["shop"]}},
        never="billing",
    )
    assert extended.added == (SystemPart("nginx", "shop"), SystemPart("shop", "cache"))
    assert extended.untested == ()


async def test_there_is_no_proposal_for_an_empty_system(served: ServedPeers, monkeypatch: pytest.MonkeyPatch) -> None:
    show_system(served, {}, monkeypatch)
    assert (await served.client.propose_suite()).suite is None
