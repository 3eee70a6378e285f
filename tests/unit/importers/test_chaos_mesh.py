"""Tests of importing Chaos Mesh resources."""

from __future__ import annotations

from typing import Any

import pytest
import yaml

from tests.unit.importers.import_helpers import faults_of, import_and_validate, spec_of

SHOP_SELECTOR = {"namespaces": ["shop"], "labelSelectors": {"app": "web"}}
WEB_PODS = {"namespace": "shop", "selector": {"app": "web"}}


def _resource(kind: str, **spec: Any) -> str:
    full_spec = {"mode": "one", "selector": SHOP_SELECTOR, "duration": "1m30s", **spec}
    document = {"apiVersion": "chaos-mesh.org/v1alpha1", "kind": kind, "metadata": {"name": "test"}, "spec": full_spec}
    return yaml.safe_dump(document)


def _loss_remarks(text: str) -> str:
    return "\n".join(str(remark) for remark in import_and_validate(text).remarks.lost)


@pytest.mark.parametrize(
    ("kind", "spec", "faults"),
    [
        ("PodChaos", {"action": "container-kill"}, [("process_kill", {})]),
        ("PodChaos", {"action": "pod-kill", "gracePeriod": 0}, [("pod_kill", {"graceSeconds": 0})]),
        ("PodChaos", {"action": "pod-failure"}, [("pod_failure", {})]),
        (
            "NetworkChaos",
            {"action": "delay", "delay": {"latency": "90ms", "jitter": "9ms"}, "externalTargets": ["db.example.com"]},
            [("network_delay", {"hosts": "db.example.com", "delayMs": 90, "jitterMs": 9})],
        ),
        (
            "NetworkChaos",
            {"action": "loss", "loss": {"loss": "25", "correlation": "0"}, "direction": "both"},
            [("packet_loss", {"percent": 25, "direction": "both"})],
        ),
        (
            "NetworkChaos",  # In Chaos Mesh, bps means bytes per second and kilo means 1024.
            {"action": "bandwidth", "bandwidth": {"rate": "1mbps", "limit": 20971520, "buffer": 10000}},
            [("network_bandwidth", {"kilobytesPerSecond": 1048.576, "direction": "outgoing"})],
        ),
        ("NetworkChaos", {"action": "partition", "direction": "from"}, [("partition", {"direction": "incoming"})]),
        (
            "DNSChaos",
            {"action": "error"},
            [("dns_failure", {"mode": "refused"})],
        ),
        (
            "HTTPChaos",
            {"target": "Response", "port": 80, "path": "/pay", "replace": {"body": "aGVsbG8="}},
            [("http_modify", {"match": {"path": "/pay"}, "body": "hello", "direction": "downstream"})],
        ),
    ],
)
def test_each_action_becomes_its_fault(kind: str, spec: dict[str, Any], faults: Any) -> None:
    assert faults_of(_resource(kind, **spec)) == faults
    assert spec_of(_resource(kind, **spec))["steps"][0]["durationSeconds"] in (90, 1)


@pytest.mark.parametrize(
    ("mode", "amount"),
    [
        ({"mode": "one"}, {}),
        ({"mode": "all"}, {"percent": 100}),
        ({"mode": "fixed", "value": "2"}, {"count": 2}),
        ({"mode": "fixed-percent", "value": "50"}, {"percent": 50}),
    ],
)
def test_the_mode_sets_the_number_of_pods(mode: dict[str, Any], amount: dict[str, int]) -> None:
    [step] = spec_of(_resource("PodChaos", action="pod-kill", **mode))["steps"]
    assert step["targetPods"] == {**WEB_PODS, **amount}


def test_http_faults_target_the_port_of_the_pods() -> None:
    text = _resource("HTTPChaos", target="Response", port=8080, abort=True)
    assert spec_of(text)["steps"][0]["targetPods"] == {**WEB_PODS, "port": 8080}


def test_a_namespace_alone_means_all_its_pods() -> None:
    text = _resource("PodChaos", action="pod-kill", selector={"namespaces": ["shop"]})
    assert spec_of(text)["steps"][0]["targetPods"] == {"namespace": "shop"}


def test_pods_keep_their_names_and_nodes() -> None:
    def pods(mode: str, **selector: object) -> object:
        return spec_of(_resource("PodChaos", action="pod-kill", mode=mode, selector=selector))["steps"][0]["targetPods"]

    two_pods = {"shop": ["db-0", "db-1"]}
    assert pods("all", pods=two_pods, labelSelectors={"a": "b"}) == {"namespace": "shop", "names": two_pods["shop"]}
    assert pods("one", pods=two_pods) == {"namespace": "shop", "names": two_pods["shop"], "count": 1}
    assert pods("one", pods={"shop": "db-0"}) == {"namespace": "shop", "names": ["db-0"]}
    by_field = pods("one", namespaces=["shop"], fieldSelectors={"metadata.name": "db-0"})
    assert by_field == {"namespace": "shop", "names": ["db-0"]}
    node_labels = {"zone": "eu-1", "kubernetes.io/hostname": "worker-1"}
    by_node = pods("one", namespaces=["shop"], nodeSelectors={"zone": "eu-1"}, nodes=["worker-1"])
    assert by_node == {"namespace": "shop", "nodeSelector": node_labels}


def test_labels_without_their_field_still_select() -> None:
    [step] = spec_of(_resource("PodChaos", action="pod-kill", selector={"app": "web"}))["steps"]
    assert step["targetPods"]["selector"] == {"app": "web"}


def test_a_label_with_no_value_selects_no_pod() -> None:
    [step] = spec_of(_resource("PodChaos", action="pod-kill", selector={"labelSelectors": {"app": []}}))["steps"]
    assert step["targetPods"]["selector"] == {"app": "set-the-label"}


def test_pods_selected_by_other_means_than_labels_are_not_all_pods() -> None:
    text = _resource(
        "PodChaos", action="pod-kill", selector={"namespaces": ["shop"], "annotationSelectors": {"a": "b"}}
    )
    assert spec_of(text)["steps"][0]["targetPods"]["selector"] == {"app": "set-the-label"}
    assert "no labels are left" in _loss_remarks(text)


def test_node_faults_and_pod_faults_become_separate_experiments() -> None:
    in_pods = {"action": "pod-failure", "selector": SHOP_SELECTOR}
    on_node = {"action": "stress-cpu", "stress-cpu": {"load": 50}, "selector": {"physicalMachines": {"shop": ["w1"]}}}
    templates = [
        {"name": "all", "templateType": "Serial", "children": ["pods", "node"]},
        {"name": "pods", "templateType": "PodChaos", "deadline": "9s", "podChaos": in_pods},
        {"name": "node", "templateType": "PhysicalMachineChaos", "deadline": "9s", "physicalMachineChaos": on_node},
    ]
    spec = {"entry": "all", "templates": templates}
    text = yaml.safe_dump({"apiVersion": "chaos-mesh.org/v1alpha1", "kind": "Workflow", "spec": spec})
    first, second = import_and_validate(text).documents
    assert "targetNodes" not in first["spec"]
    assert second["spec"]["targetNodes"] == {"names": ["w1"]}
    # The step starts as late as it would in Chaos Mesh.
    assert second["spec"]["steps"][0]["delayBeforeSeconds"] > 1


def test_faults_on_different_pods_run_in_parallel() -> None:
    def stress(app: str, seconds: int) -> dict[str, Any]:
        chaos = {"mode": "one", "selector": {"labelSelectors": {"app": app}}, "stressors": {"cpu": {"workers": 1}}}
        return {"name": app, "templateType": "StressChaos", "deadline": f"{seconds}s", "stressChaos": chaos}

    parallel = {"name": "both", "templateType": "Parallel", "children": ["web", "db"]}
    spec = {"entry": "both", "templates": [parallel, stress("web", 20), stress("db", 40)]}
    document = {"apiVersion": "chaos-mesh.org/v1alpha1", "kind": "Workflow", "metadata": {"name": "w"}, "spec": spec}
    imported = spec_of(yaml.safe_dump(document))
    assert imported["stepsInParallel"] is True
    assert [(step["name"], step["durationSeconds"]) for step in imported["steps"]] == [("web", 20), ("db", 40)]


def test_each_namespace_and_label_value_gets_its_own_step() -> None:
    rules = [{"key": "app", "operator": "In", "values": ["web", "cart"]}]
    selector = {"namespaces": ["shop", "test"], "expressionSelectors": rules}
    text = _resource("PodChaos", action="pod-failure", mode="all", selector=selector)
    targets = [step["targetPods"] for step in spec_of(text)["steps"]]
    expected = [(namespace, app) for namespace in ("shop", "test") for app in ("web", "cart")]
    assert [(pods["namespace"], pods["selector"]["app"]) for pods in targets] == expected
    # One step for each combination would kill four pods.
    one_pod = _resource("PodChaos", action="pod-kill", selector=selector)
    assert spec_of(one_pod)["steps"][0]["targetPods"] == WEB_PODS
    assert "only pods with app=web" in _loss_remarks(one_pod)


def test_ports_belong_to_their_hosts() -> None:
    text = _resource("NetworkChaos", action="partition", externalTargets=["10.0.0.1:80", "10.0.0.2:443", "10.0.0.3"])
    targets = [(parameters["hosts"], parameters.get("ports")) for _, parameters in faults_of(text)]
    assert targets == [("10.0.0.1", 80), ("10.0.0.2", 443), ("10.0.0.3", None)]


def test_a_physical_machine_fault_targets_only_its_machine() -> None:
    spec = {"action": "network-partition", "address": ["http://db-1:31767"], "network-partition": {"device": "eth0"}}
    text = _resource("PhysicalMachineChaos", **spec)
    assert spec_of(text)["targetNodes"]["names"] == ["db-1"]


def test_requests_are_not_matched_by_response_status() -> None:
    def match_for(target: str) -> Any:
        return faults_of(_resource("HTTPChaos", target=target, port=80, path="/pay", code=200, delay="1s"))[0][1][
            "match"
        ]

    # A request has no status yet, so matching on one would delay no request.
    assert match_for("Request") == {"path": "/pay"}
    assert match_for("Response") == {"path": "/pay", "status": 200}


def test_a_replaced_request_body_is_not_applied_to_responses() -> None:
    text = _resource("HTTPChaos", target="Request", port=80, replace={"body": "eA==", "code": 500})
    assert faults_of(text) == [("http_modify", {"body": "x", "direction": "upstream"})]


def test_a_partition_keeps_the_scope_of_its_target() -> None:
    target = {"mode": "all", "selector": {"namespaces": ["shop"], "labelSelectors": {"app": "db"}}}
    text = _resource("NetworkChaos", action="partition", direction="to", target=target)
    assert faults_of(text) == [("partition", {"hosts": "db.shop", "direction": "outgoing"})]
    assert "check that db.shop is the service of these pods" in _loss_remarks(text)


@pytest.mark.parametrize(("direction", "reported"), [("to", False), ("from", True), ("both", True)])
def test_a_delay_of_incoming_packets_is_reported_as_lost(direction: str, reported: bool) -> None:
    target = {"mode": "all", "selector": {"namespaces": ["shop"], "labelSelectors": {"app": "db"}}}
    text = _resource("NetworkChaos", action="delay", delay={"latency": "1s"}, direction=direction, target=target)
    assert ("not those that arrive" in _loss_remarks(text)) is reported


@pytest.mark.parametrize("spec", [{"action": "error", "patterns": ["db.shop"]}, {"action": "random"}])
def test_a_narrower_dns_fault_does_not_become_a_failure_of_every_lookup(spec: dict[str, Any]) -> None:
    text = _resource("DNSChaos", **spec)
    assert import_and_validate(text).documents == []
    assert "the nearest is dns_failure" in _loss_remarks(text)


@pytest.mark.parametrize(
    ("arguments", "fault"),
    [
        ("-c 2 --cpu-load=80 --timeout 30s --metrics", ("cpu_load", {"workers": 2, "percent": 80})),
        ("--cpu 0", ("cpu_load", {"percent": 100})),
        ("--vm 2 --vm-bytes 1G", ("memory_pressure", {"bytes": 2**30})),
        ("--vm 1 --vm-bytes 50%", ("memory_pressure", {"percent": 50})),
    ],
)
def test_arguments_of_stress_ng_become_faults(arguments: str, fault: Any) -> None:
    text = _resource("StressChaos", stressngStressors=arguments)
    assert faults_of(text) == [fault]
    assert _loss_remarks(text) == ""


@pytest.mark.parametrize("arguments", ["--sock 2", "--cpu 1 --sock 2"])
def test_arguments_of_stress_ng_without_an_equivalent_are_reported(arguments: str) -> None:
    assert "'--sock 2'" in _loss_remarks(_resource("StressChaos", stressngStressors=arguments))


def test_a_long_experiment_gets_a_deadline_that_it_fits_into() -> None:
    spec = spec_of(_resource("PodChaos", action="pod-failure", duration="1h"))
    assert spec["safety"]["deadlineSeconds"] > spec["steps"][0]["durationSeconds"]


def test_braces_in_a_foreign_document_do_not_become_expressions() -> None:
    text = _resource("HTTPChaos", target="Response", replace={"headers": {"X-Note": "{{ secret }}"}})
    [(_, parameters)] = faults_of(text)
    assert parameters["setHeaders"] == {"X-Note": "{{ '{' }}{ secret }}"}


def test_a_cpu_stressor_with_zero_load_is_omitted() -> None:
    text = _resource("StressChaos", stressors={"cpu": {"workers": 2, "load": 0}, "memory": {"size": "25%"}})
    assert faults_of(text) == [("memory_pressure", {"percent": 25})]


def test_a_schedule_repeats() -> None:
    inner = {"action": "pod-kill", "mode": "one", "selector": SHOP_SELECTOR}
    text = _resource("Schedule", schedule="@every 10m", type="PodChaos", podChaos=inner, concurrencyPolicy="Allow")
    spec = spec_of(text)
    assert (spec["schedule"], spec["concurrencyPolicy"]) == ("*/10 * * * *", "Allow")


def test_a_workflow_keeps_its_serial_and_parallel_structure() -> None:
    def template(name: str, type_: str, **fields: Any) -> dict[str, Any]:
        return {"name": name, "templateType": type_, **fields}

    delay = {"action": "delay", "mode": "one", "selector": SHOP_SELECTOR, "delay": {"latency": "10ms"}}
    loss = {"action": "loss", "mode": "one", "selector": SHOP_SELECTOR, "loss": {"loss": "5"}}
    templates = [
        template("all", "Serial", children=["both", "rest", "slow"]),
        template("both", "Parallel", children=["slow", "lossy"]),
        template("rest", "Suspend", deadline="10s"),
        template("slow", "NetworkChaos", deadline="20s", networkChaos=delay),
        template("lossy", "NetworkChaos", deadline="30s", networkChaos=loss),
    ]
    document = {
        "apiVersion": "chaos-mesh.org/v1alpha1",
        "kind": "Workflow",
        "metadata": {"name": "w"},
        "spec": {"entry": "all", "templates": templates},
    }
    steps = spec_of(yaml.safe_dump(document))["steps"]
    timeline = [
        (step["durationSeconds"], step.get("delayBeforeSeconds"), len(step.get("faults", [1]))) for step in steps
    ]
    assert timeline == [(20, None, 2), (10, None, 1), (20, 10, 1)]


def test_chaos_mesh_kills_without_grace() -> None:
    assert faults_of(_resource("PodChaos", action="pod-kill", selector=SHOP_SELECTOR)) == [
        ("pod_kill", {"graceSeconds": 0})
    ]


def test_a_check_at_the_end_of_a_workflow_runs_after_the_faults() -> None:
    check = {"mode": "Synchronous", "http": {"url": "http://web.shop/"}}
    templates = [
        {"name": "all", "templateType": "Serial", "children": ["fail", "check"]},
        {"name": "fail", "templateType": "PodChaos", "deadline": "9s", "podChaos": {"action": "pod-failure"}},
        {"name": "check", "templateType": "StatusCheck", "statusCheck": check},
    ]
    spec = {"entry": "all", "templates": templates}
    text = yaml.safe_dump({"apiVersion": "chaos-mesh.org/v1alpha1", "kind": "Workflow", "spec": spec})
    assert spec_of(text)["steadyState"][0]["during"] == ["after"]


def test_conflicting_checks_of_the_same_url_are_reported() -> None:
    def check(name: str, status: str) -> dict[str, Any]:
        http = {"url": "http://web.shop/", "criteria": {"statusCode": status}}
        return {"name": name, "templateType": "StatusCheck", "deadline": "9s", "statusCheck": {"http": http}}

    kill = {"action": "pod-kill", "mode": "one", "selector": {"labelSelectors": {"app": "web"}}}
    templates = [
        {"name": "all", "templateType": "Serial", "children": ["works", "kill", "fails"]},
        {"name": "kill", "templateType": "PodChaos", "deadline": "9s", "podChaos": kill},
        *(check("works", "200"), check("fails", "502")),
    ]
    text = yaml.safe_dump(
        {
            "apiVersion": "chaos-mesh.org/v1alpha1",
            "kind": "Workflow",
            "metadata": {"name": "a"},
            "spec": {"entry": "all", "templates": templates},
        }
    )
    assert [probe["name"] for probe in spec_of(text)["steadyState"]] == ["works"]
    assert "'fails' expects a different response than 'works'" in _loss_remarks(text)
