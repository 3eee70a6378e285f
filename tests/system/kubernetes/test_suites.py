"""Tests of a ChaosSuite resource with a real API server and a real peer."""

from pathlib import Path

import pytest
import yaml

from tests.support.processes.cluster_driver import ApiError, wait_until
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
    assert status["nextRunTime"].endswith("T03:00:00Z")
    suite_path = f"/api/v1/suites/{status['suite']}"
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
    suite_path = f"/api/v1/suites/{status['suite']}"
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
    assert "OUTDATED" in operator.kubectl("get", "chaossuites", given={})
    operator.api.ask("DELETE", f"{SUITES}/{name}")
    wait_until(lambda: not operator.api.get(SUITES)["items"], 60, "the resource is gone")
