"""Tests of a ChaosSuite resource with a real API server and a real peer."""

import re
from pathlib import Path
from typing import Any

import pytest
import yaml

from raftchaos.operator.suite_controller import SuiteResource
from tests.support.processes.cluster_driver import ApiError, run_raftchaos, wait_until
from tests.support.real_kubernetes.api_server import SUITES
from tests.support.real_kubernetes.operator_driver import Json, OperatorDriver, suite_resource

pytestmark = [pytest.mark.release, pytest.mark.servers]

EXAMPLE = Path(__file__).parents[3] / "examples" / "kubernetes-suite.yaml"


@pytest.mark.timeout(400)
def test_a_suite_is_saved_mirrored_and_deleted_with_its_resource(operator: OperatorDriver) -> None:
    name = "weekly-" + "x" * 56  # The IDs of runs and tasks must have room for the longest name.
    peer = operator.peer
    peer.post("/api/v1/suites", {"document": suite_resource(name)}, timeout=60)
    (by_command,) = peer.get("/api/v1/suites")["suites"]
    with pytest.raises(ApiError, match=r"spec.experiments\[0\].spec.steps\[0\].durationSeconds: found -1"):
        operator.apply_suite(name, seconds=-1)

    resource = suite_resource(name, schedule="0 3 * * MON")
    operator.kubectl("apply", "--server-side", "-f", "-", given=resource)
    status = operator.wait_for_suite(name, lambda status: status.get("phase") == "Saved")
    assert status["suite"] == f"default/{name}"
    assert status["nextRunTime"].endswith("T03:00:00Z")
    suite_path = f"/api/v1/suites/default%2F{name}"
    run_id = peer.post(f"{suite_path}/start", {})["id"]
    last_run = operator.wait_for_suite(name, lambda status: status.get("lastRun"), 120)["lastRun"]
    run = peer.get(f"/api/v1/suite-runs/{run_id}")
    assert (last_run["id"], last_run["exitCode"]) == (run_id, run["exitCode"])
    assert (last_run["applicable"], last_run["notRun"], last_run["tested"]) == (1, 0, 1)
    assert status["nextRunTime"] in operator.kubectl("get", "chaossuites", given={})

    operator.kubectl("apply", "--server-side", "-f", "-", given=suite_resource(name, seconds=600))
    status = operator.wait_for_suite(name, lambda status: status["observedGeneration"] == 2)
    assert (status["phase"], status["lastRun"], status.get("nextRunTime")) == ("Saved", last_run, None)
    peer.post(f"{suite_path}/start", {})
    wait_until(lambda: peer.status()["activeFaults"], 60, "the fault is active")
    operator.wait_for_suite(name, lambda status: "Testing shop-web-slow" in status["message"])
    assert re.search(r"Running +0/1 .* min left", operator.kubectl("get", "chaossuites", given={}))
    operator.api.ask("DELETE", f"{SUITES}/{name}")
    wait_until(lambda: not operator.api.get(SUITES)["items"], 60, "the resource is gone")
    assert not peer.status()["activeFaults"]
    assert [suite["digest"] for suite in peer.get("/api/v1/suites")["suites"]] == [by_command["digest"]]


@pytest.mark.timeout(400)
def test_a_planned_suite_follows_its_resource(operator: OperatorDriver) -> None:
    peer = operator.peer
    resource = yaml.safe_load(EXAMPLE.read_text().replace("shop/", "default/"))
    name = resource["metadata"]["name"]
    resource["metadata"] = {"name": name}
    spec = resource["spec"]
    request = {"name": "order", "path": "/orders", "method": "POST", "body": {"item": 1}}
    spec["services"]["default/web"]["application"] = {"baseUrl": "http://127.0.0.1:9", "requests": [request]}
    spec["services"]["idle"] = None
    spec["checks"] = [{"url": "http://127.0.0.1:9/"}]
    with pytest.raises(ApiError, match="kube-system, which is protected"):
        operator.api.create({**resource, "spec": {"services": {"kube-system/coredns": {}}}})

    def apply(generation: int, **schedule: bool) -> Json:
        spec["schedule"] |= schedule
        operator.kubectl("apply", "--server-side", "-f", "-", given=resource)
        return operator.wait_for_suite(name, lambda status: status.get("observedGeneration") == generation)

    status = apply(1, suspend=True)
    assert (status["phase"], status["suspendedBy"]) == ("Saved", "Spec")
    suite_path = f"/api/v1/suites/default%2F{name}"
    assert status["cells"]["notRun"] == peer.get(suite_path)["cellCount"] > 0
    document = peer.get(f"{suite_path}/document")["document"]
    assert document["spec"]["services"]["default/web"] == spec["services"]["default/web"]
    assert document["spec"]["services"]["default/idle"] == {}
    with pytest.raises(ApiError, match="belongs to a ChaosSuite resource"):
        peer.post("/api/v1/suites", {"document": document, "mayReplace": True}, timeout=60)

    assert apply(2, suspend=False)["nextRunTime"]
    peer.post(f"{suite_path}/suspend", {})
    spec["description"] = "An edit ends no suspension."
    assert apply(3)["suspendedBy"] == "Cluster"

    # No pod runs here, and a run that tests nothing must not look like a success.
    run_id = peer.post(f"{suite_path}/start", {})["id"]
    last_run = operator.wait_for_suite(name, lambda status: status.get("lastRun"), 120)["lastRun"]
    assert (last_run["id"], last_run["tested"], last_run["passed"]) == (run_id, 0, 0)
    assert last_run["exitCode"] != 0
    status = operator.wait_for_suite(name, lambda status: status["phase"] == "Saved")
    listing = operator.kubectl("get", "chaossuites", given={})
    assert "OUTDATED" in listing
    assert status["message"] in listing
    assert f"raftchaos suite resume default/{name}" in listing
    operator.api.ask("DELETE", f"{SUITES}/{name}")
    wait_until(lambda: not operator.api.get(SUITES)["items"], 60, "the resource is gone")


@pytest.mark.timeout(400)
def test_a_bound_role_lets_a_user_apply_suites_within_one_namespace(operator: OperatorDriver) -> None:
    def as_bob(*words: str, **spec: Any) -> str:
        resource = {**suite_resource("mine"), "spec": spec}
        return operator.kubectl("--as=bob", "-n", "shop", *words, given=resource)

    def bind(role: str) -> None:
        operator.kubectl("-n", "shop", "create", "rolebinding", role, f"--clusterrole={role}", "--user=bob", given={})

    web = {"web": {"dependencies": ["db", "bank/db"]}}
    operator.kubectl("create", "namespace", "shop", given={})
    roles = operator.api.get("/apis/rbac.authorization.k8s.io/v1/clusterroles")["items"]
    ours = (role["metadata"] for role in roles if role["metadata"]["name"].startswith("raftchaos"))
    assert {role["name"]: role["labels"] for role in ours if role.get("labels")} == {
        "raftchaos-view": {"rbac.authorization.k8s.io/aggregate-to-view": "true"}
    }
    bind("raftchaos-view")
    assert "No resources found" in as_bob("get", "raftchaos")
    with pytest.raises(AssertionError, match="cannot create resource"):
        as_bob("apply", "-f", "-", services=web)

    bind("raftchaos-edit")
    for spec in ({"services": {"bank/ledger": {}}}, {"services": web, "allow": ["restartDependency"]}):
        with pytest.raises(AssertionError, match="bob may not create ChaosOrchestrations in the namespace bank"):
            as_bob("apply", "-f", "-", **spec)
    as_bob("apply", "-f", "-", services={})
    as_bob("wait", "chaossuite/mine", "--for=jsonpath={.status.phase}=Refused", "--timeout=50s")
    assert "the suite shop/mine has no cell" in as_bob("get", "chaossuites")
    as_bob("apply", "-f", "-", services=web)
    as_bob("wait", "chaossuite/mine", "--for=jsonpath={.status.phase}=Saved", "--timeout=50s")
    assert "shop/mine" in as_bob("describe", "chaossuite", "mine")
    shown = run_raftchaos("suite", "plan", "shop/mine", "--peer", f"127.0.0.1:{operator.peer.api}")
    assert "shop/web" in shown.stdout, shown

    operator.kubectl("-n", "shop", "delete", "rolebinding", "raftchaos-edit", given={})
    as_bob("wait", "chaossuite/mine", "--for=jsonpath={.status.phase}=Refused", "--timeout=50s")
    assert "bob may not create ChaosOrchestrations in the namespace shop" in as_bob("get", "chaossuites")
    assert "shop/mine" not in [suite["name"] for suite in operator.peer.get("/api/v1/suites")["suites"]]
    operator.kubectl("-n", "shop", "delete", "chaossuite", "mine", given={})


@pytest.mark.timeout(400)
def test_a_suite_of_0_5_0_keeps_its_runs_and_its_suspension(operator: OperatorDriver) -> None:
    peer = operator.peer
    former_name = SuiteResource(operator.apply_suite("old", schedule="@weekly")).former_suite_name
    operator.wait_for_suite("old", lambda status: status.get("phase") == "Saved")
    operator.stop()
    try:
        peer.delete("/api/v1/suites/default%2Fold")
        document = suite_resource(former_name, schedule="@weekly")
        peer.post("/api/v1/suites", {"document": document, "impersonation": {"user": "admin"}}, timeout=60)
        peer.post(f"/api/v1/suites/{former_name}/suspend", {})
        run_id = peer.post(f"/api/v1/suites/{former_name}/start", {})["id"]
        wait_until(lambda: peer.get(f"/api/v1/suite-runs/{run_id}")["endedMs"], 120, "the run has ended")
        operator.api.merge(f"{SUITES}/old/status", {"status": {"suite": former_name}})
    finally:
        operator.start()
    status = operator.wait_for_suite("old", lambda status: status["suite"] == "default/old")
    assert (status["lastRun"]["id"], status["suspendedBy"], status["cells"]["applicable"]) == (run_id, "Cluster", 1)
    assert former_name not in [suite["name"] for suite in peer.get("/api/v1/suites")["suites"]]
    assert peer.get(f"/api/v1/suite-runs/{run_id}")["suite"] == "default/old"
    operator.kubectl("delete", "chaossuite", "old", given={})
