"""Tests of a ChaosSuite resource with a real API server and a real peer."""

import pytest

from tests.support.processes.cluster_driver import ApiError, wait_until
from tests.support.real_kubernetes.api_server import SUITES
from tests.support.real_kubernetes.operator_driver import OperatorDriver, suite_resource

pytestmark = [pytest.mark.release, pytest.mark.servers]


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
    assert (last_run["applicable"], last_run["notRun"]) == (1, 0)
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
