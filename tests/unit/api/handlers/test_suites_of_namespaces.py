"""Tests of the suites that are called NAMESPACE/NAME, over HTTP."""

from typing import Any

import pytest

from raftchaos.common.errors import Conflict, InvalidDocument, UsageError
from raftchaos.common.identity.impersonation import Confinement, Impersonation
from tests.support.fakes.fake_peer import ServedPeers
from tests.support.planned_suites import show_system, suite_file

BOB = Impersonation("bob", confinement=Confinement(("shop",)))
WEB = {"shop/web": {"dependencies": ["shop/db"]}}


@pytest.fixture(autouse=True)
def _system(served: ServedPeers, monkeypatch: pytest.MonkeyPatch) -> None:
    show_system(served, {"shop/web": ["shop/db"], "bank/api": ["shop/web", "bank/db"]}, monkeypatch)


def resource(name: str = "shop/nightly", **spec: Any) -> dict[str, Any]:
    return {**suite_file(**spec), "metadata": {"name": name, "namespace": "shop"}}


async def test_each_call_takes_the_name(served: ServedPeers) -> None:
    client = served.client
    await client.save_suite(resource(services=WEB, schedule="@daily"), impersonation=BOB)
    await client.save_suite(suite_file("nightly", services=WEB))
    assert [suite.name for suite in await client.suites()] == ["nightly", "shop/nightly"]
    assert (await client.suspend_suite("shop/nightly")).name == "shop/nightly"
    plan = await client.plan_suite("shop/nightly", cell="shop-web-shop-db-slow")
    assert "bank/api" not in str(plan)
    assert "bank/api" in str(await client.plan_suite("nightly", cell="shop-web-shop-db-slow"))
    run = await client.start_suite("shop/nightly")
    assert (run.suite, run.id.rpartition("-")[0]) == ("shop/nightly", "shop.nightly")
    assert [row.id for row in await client.suite_runs("shop/nightly")] == [run.id]
    assert "shop/nightly" in await client.suite_report("shop/nightly", "markdown")
    await client.remove_suite("shop/nightly")
    assert [suite.name for suite in await client.suites()] == ["nightly"]


@pytest.mark.parametrize("name", ["bank/nightly", "shop/", "shop/a/b", "/nightly"])
async def test_the_name_must_begin_with_the_namespace(served: ServedPeers, name: str) -> None:
    with pytest.raises(InvalidDocument, match=r"metadata\.name"):
        await served.client.save_suite(resource(name, services=WEB), impersonation=BOB)


async def test_only_a_resource_has_such_a_name_or_a_former_one(served: ServedPeers) -> None:
    with pytest.raises(Conflict, match="belongs to a ChaosSuite resource"):
        await served.client.save_suite(resource(services=WEB))
    with pytest.raises(UsageError, match="formerName"):
        await served.client.save_suite(suite_file(services=WEB), former_name="other")


async def test_an_empty_suite_is_told_what_runs_in_its_namespace(served: ServedPeers) -> None:
    with pytest.raises(UsageError, match="has no cell") as refusal:
        await served.client.save_suite(resource(services={}), impersonation=BOB)
    assert str(refusal.value.hint).endswith('{"shop/web": {"dependencies": ["shop/db"]}}')
