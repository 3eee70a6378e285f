"""Tests of how the commands show problems, unfinished suite runs and the work that tokens own."""

import json

import yaml

from raftchaos.cluster.state_machine import commands as c
from raftchaos.common.identity.callers import CALLER, Caller
from raftchaos.experiments.schedules import ScheduleTiming, SuiteSchedule
from raftchaos.experiments.suites import SavedSuite
from tests.support.cli import LATENCY_EXPERIMENT, AsyncCliRunner
from tests.support.core.owned_work import ANN_ID, CELL
from tests.support.core.suite_cluster import suite_of
from tests.support.fakes.broken_services import leave_broken
from tests.support.fakes.fake_peer import ServedPeers


def words(text: str) -> str:
    return " ".join(text.split())


async def test_a_broken_service_is_shown_until_it_is_declared_repaired(
    served: ServedPeers, ask: AsyncCliRunner
) -> None:
    await leave_broken(served, yaml.safe_load(LATENCY_EXPERIMENT), "shop")
    assert "problem The task breaks has left shop broken" in words((await ask("status")).out)
    [problem] = json.loads((await ask("status", "-o", "json")).out)["problems"]
    assert (problem["facts"]["kind"], problem["facts"]["name"]) == ("brokenService", "shop")
    assert (await ask("repaired", "shop")).code == 0
    assert "problem" not in (await ask("status")).out
    assert "is known to be broken" in (await ask("repaired", "shop")).err


async def test_the_status_names_a_waiting_run(served: ServedPeers, ask: AsyncCliRunner) -> None:
    served.log.append(c.SubmitSuiteRun("weekly-1", suite_of(CELL)))
    assert "suite runs weekly-1 of weekly: waiting" in words((await ask("status")).out)


async def test_an_expired_token_is_listed_with_its_suite_which_its_revocation_suspends(
    served: ServedPeers, ask: AsyncCliRunner
) -> None:
    served.log.now_ms -= 3_600_000
    served.log.append(c.CreateToken(ANN_ID, "ann", "operator", bytes(32), 60))
    schedule = SuiteSchedule("weekly", ScheduleTiming("@weekly"), next_due_ms=4_000_000_000_000)
    with CALLER.set(Caller("ann", "operator", "", f"token:{ANN_ID}")):
        served.log.append(c.SaveSuite(SavedSuite(suite_of(CELL), schedule)))
    listing = words((await ask("token", "list")).out)
    assert "has expired and opens nothing. Until it is revoked, it still owns the suite weekly." in listing
    assert "It owned the suite weekly." in words((await ask("token", "revoke", "ann")).out)
    status = words((await ask("status")).out)
    assert "suspended suites weekly" in status
    assert "The suite weekly is suspended, because the token of ann was revoked." in status
