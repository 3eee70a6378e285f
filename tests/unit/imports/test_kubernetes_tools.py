"""Resources of Chaos Mesh, Litmus and mockforge.io."""

from __future__ import annotations

from typing import Any

import pytest
import yaml

from tests.unit.imports.importing import faults_of, imported, spec_of

SHOP = {"namespaces": ["shop"], "labelSelectors": {"app": "web"}}
WEB = {"namespace": "shop", "selector": {"app": "web"}}


def _mesh(kind: str, **spec: Any) -> str:
    whole = {"mode": "one", "selector": SHOP, "duration": "1m30s", **spec}
    document = {"apiVersion": "chaos-mesh.org/v1alpha1", "kind": kind, "metadata": {"name": "test"}, "spec": whole}
    return yaml.safe_dump(document)


def _lost(text: str) -> str:
    return "\n".join(str(remark) for remark in imported(text).remarks.lost)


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
            "NetworkChaos",  # its bps are bytes, its kilo is 1024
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
)  # fmt: skip
def test_chaos_mesh(kind: str, spec: dict[str, Any], faults: Any) -> None:
    assert faults_of(_mesh(kind, **spec)) == faults
    assert spec_of(_mesh(kind, **spec))["steps"][0]["durationSeconds"] in (90, 1)


@pytest.mark.parametrize(
    ("mode", "many"),
    [
        ({"mode": "one"}, {}),
        ({"mode": "all"}, {"percent": 100}),
        ({"mode": "fixed", "value": "2"}, {"count": 2}),
        ({"mode": "fixed-percent", "value": "50"}, {"percent": 50}),
    ],
)
def test_how_many_pods(mode: dict[str, Any], many: dict[str, int]) -> None:
    [step] = spec_of(_mesh("PodChaos", action="pod-kill", **mode))["steps"]
    assert step["targetPods"] == {**WEB, **many}


@pytest.mark.parametrize("tool", ["mesh", "litmus"])
def test_faults_of_http_are_done_to_the_port_of_the_pods(tool: str) -> None:
    mesh = _mesh("HTTPChaos", target="Response", port=8080, abort=True)
    text = mesh if tool == "mesh" else _litmus("pod-http-latency", TARGET_SERVICE_PORT="8080")
    assert spec_of(text)["steps"][0]["targetPods"] == {**WEB, "port": 8080}


def test_a_namespace_alone_means_all_its_pods() -> None:
    text = _mesh("PodChaos", action="pod-kill", selector={"namespaces": ["shop"]})
    assert spec_of(text)["steps"][0]["targetPods"] == {"namespace": "shop"}


def test_pods_keep_their_names_and_nodes() -> None:
    def pods(mode: str, **selector: object) -> object:
        return spec_of(_mesh("PodChaos", action="pod-kill", mode=mode, selector=selector))["steps"][0]["targetPods"]

    two = {"shop": ["db-0", "db-1"]}
    assert pods("all", pods=two, labelSelectors={"a": "b"}) == {"namespace": "shop", "names": two["shop"]}
    assert pods("one", pods=two) == {"namespace": "shop", "names": two["shop"], "count": 1}
    assert pods("one", pods={"shop": "db-0"}) == {"namespace": "shop", "names": ["db-0"]}
    by_field = pods("one", namespaces=["shop"], fieldSelectors={"metadata.name": "db-0"})
    assert by_field == {"namespace": "shop", "names": ["db-0"]}
    there = {"zone": "eu-1", "kubernetes.io/hostname": "worker-1"}
    found = pods("one", namespaces=["shop"], nodeSelectors={"zone": "eu-1"}, nodes=["worker-1"])
    assert found == {"namespace": "shop", "nodeSelector": there}
    found = spec_of(_litmus("pod-delete", TARGET_PODS="db-0,db-1", PODS_AFFECTED_PERC="50", NODE_LABEL="zone=eu-1"))
    assert found["steps"][0]["targetPods"] == {"namespace": "shop", "names": two["shop"]}


def test_labels_without_their_field_still_select() -> None:
    [step] = spec_of(_mesh("PodChaos", action="pod-kill", selector={"app": "web"}))["steps"]
    assert step["targetPods"]["selector"] == {"app": "web"}


def test_a_label_with_no_value_selects_nobody() -> None:
    [step] = spec_of(_mesh("PodChaos", action="pod-kill", selector={"labelSelectors": {"app": []}}))["steps"]
    assert step["targetPods"]["selector"] == {"app": "set-the-label"}


def test_pods_selected_by_other_means_than_labels_are_not_all_pods() -> None:
    text = _mesh("PodChaos", action="pod-kill", selector={"namespaces": ["shop"], "annotationSelectors": {"a": "b"}})
    assert spec_of(text)["steps"][0]["targetPods"]["selector"] == {"app": "set-the-label"}
    assert "no labels are left" in _lost(text)


def test_faults_on_nodes_and_on_pods_are_experiments_of_their_own() -> None:
    pods, nodes = yaml.safe_load(_litmus("pod-delete")), yaml.safe_load(_litmus("node-cpu-hog", TARGET_NODES="w1"))
    pods["spec"]["experiments"] += nodes["spec"]["experiments"]
    first, second = imported(yaml.safe_dump(pods)).documents
    assert "targetNodes" not in first["spec"]
    assert second["spec"]["targetNodes"] == {"names": ["w1"]}
    assert second["spec"]["steps"][0]["delayBeforeSeconds"] > 1  # as late as it would begin there


def test_faults_on_different_pods_run_side_by_side() -> None:
    def stress(app: str, seconds: int) -> dict[str, Any]:
        chaos = {"mode": "one", "selector": {"labelSelectors": {"app": app}}, "stressors": {"cpu": {"workers": 1}}}
        return {"name": app, "templateType": "StressChaos", "deadline": f"{seconds}s", "stressChaos": chaos}

    both = {"name": "both", "templateType": "Parallel", "children": ["web", "db"]}
    spec = {"entry": "both", "templates": [both, stress("web", 20), stress("db", 40)]}
    document = {"apiVersion": "chaos-mesh.org/v1alpha1", "kind": "Workflow", "metadata": {"name": "w"}, "spec": spec}
    found = spec_of(yaml.safe_dump(document))
    assert found["stepsInParallel"] is True
    assert [(step["name"], step["durationSeconds"]) for step in found["steps"]] == [("web", 20), ("db", 40)]


def test_parameters_of_a_workflow_are_filled_in() -> None:
    engine = "kind: ChaosEngine\nmetadata: {}\nspec:\n  appinfo:\n    appns: {{workflow.parameters.where}}\n" \
        "    applabel: app=web\n  experiments: [{name: pod-delete}]\n"  # fmt: skip
    run = {"name": "run", "inputs": {"artifacts": [{"name": "run", "raw": {"data": engine}}]}}
    spec = {"arguments": {"parameters": [{"name": "where", "value": "shop"}]}, "templates": [run]}
    text = yaml.safe_dump({"apiVersion": "argoproj.io/v1alpha1", "kind": "Workflow", "metadata": {}, "spec": spec})
    assert spec_of(text)["steps"][0]["targetPods"]["namespace"] == "shop"


def test_a_template_that_two_steps_name_runs_twice() -> None:
    engine = {"kind": "ChaosEngine", "metadata": {}, "spec": {
        "appinfo": {"appns": "shop", "applabel": "app=web"}, "experiments": [{"name": "pod-delete"}]}}  # fmt: skip
    kill = {"name": "kill", "inputs": {"artifacts": [{"name": "kill", "raw": {"data": yaml.safe_dump(engine)}}]}}
    main = {"name": "main", "steps": [[{"name": name, "template": "kill"}] for name in ("first", "again")]}
    spec = {"entrypoint": "main", "templates": [main, kill]}
    text = yaml.safe_dump({"apiVersion": "argoproj.io/v1alpha1", "kind": "Workflow", "metadata": {}, "spec": spec})
    assert [step["scenario"] for step in spec_of(text)["steps"]] == ["pod_kill", "pod_kill"]


def test_of_several_values_and_namespaces_each_has_its_step() -> None:
    rules = [{"key": "app", "operator": "In", "values": ["web", "cart"]}]
    selector = {"namespaces": ["shop", "test"], "expressionSelectors": rules}
    text = _mesh("PodChaos", action="pod-failure", mode="all", selector=selector)
    found = [step["targetPods"] for step in spec_of(text)["steps"]]
    expected = [(space, app) for space in ("shop", "test") for app in ("web", "cart")]
    assert [(pods["namespace"], pods["selector"]["app"]) for pods in found] == expected
    one = _mesh("PodChaos", action="pod-kill", selector=selector)  # would be four pods
    assert spec_of(one)["steps"][0]["targetPods"] == WEB
    assert "only pods with app=web" in _lost(one)


def test_ports_belong_to_their_hosts() -> None:
    text = _mesh("NetworkChaos", action="partition", externalTargets=["10.0.0.1:80", "10.0.0.2:443", "10.0.0.3"])
    found = [(said["hosts"], said.get("ports")) for _, said in faults_of(text)]
    assert found == [("10.0.0.1", 80), ("10.0.0.2", 443), ("10.0.0.3", None)]


def test_a_machine_is_meant_and_no_other_one() -> None:
    said = {"action": "network-partition", "address": ["http://db-1:31767"], "network-partition": {"device": "eth0"}}
    text = _mesh("PhysicalMachineChaos", **said)
    assert spec_of(text)["targetNodes"]["names"] == ["db-1"]


def test_requests_are_not_chosen_by_the_status_of_their_answer() -> None:
    def chosen(target: str) -> Any:
        return faults_of(_mesh("HTTPChaos", target=target, port=80, path="/pay", code=200, delay="1s"))[0][1]["match"]

    assert chosen("Request") == {"path": "/pay"}  # of which there is none yet: no request would be late
    assert chosen("Response") == {"path": "/pay", "status": 200}


def test_bodies_of_requests_are_not_those_of_answers() -> None:
    text = _mesh("HTTPChaos", target="Request", port=80, replace={"body": "eA==", "code": 500})
    assert faults_of(text) == [("http_modify", {"body": "x", "direction": "upstream"})]


def test_the_other_end_stays_as_narrow_as_it_was() -> None:
    target = {"mode": "all", "selector": {"namespaces": ["shop"], "labelSelectors": {"app": "db"}}}
    text = _mesh("NetworkChaos", action="partition", direction="to", target=target)
    assert faults_of(text) == [("partition", {"hosts": "db.shop", "direction": "outgoing"})]
    assert "is db.shop the service of these pods?" in _lost(text)


@pytest.mark.parametrize(("direction", "told"), [("to", False), ("from", True), ("both", True)])
def test_packets_that_arrive_are_not_late(direction: str, told: bool) -> None:
    target = {"mode": "all", "selector": {"namespaces": ["shop"], "labelSelectors": {"app": "db"}}}
    text = _mesh("NetworkChaos", action="delay", delay={"latency": "1s"}, direction=direction, target=target)
    assert ("not those that arrive" in _lost(text)) is told


@pytest.mark.parametrize("spec", [{"action": "error", "patterns": ["db.shop"]}, {"action": "random"}])
def test_a_narrower_dns_fault_does_not_become_a_failure_of_every_lookup(spec: dict[str, Any]) -> None:
    text = _mesh("DNSChaos", **spec)
    assert imported(text).documents == []
    assert "the nearest is dns_failure" in _lost(text)


def test_a_load_of_nothing_is_no_load() -> None:
    text = _mesh("StressChaos", stressors={"cpu": {"workers": 2, "load": 0}, "memory": {"size": "25%"}})
    assert faults_of(text) == [("memory_pressure", {"percent": 25})]


def test_a_schedule_repeats() -> None:
    inner = {"action": "pod-kill", "mode": "one", "selector": SHOP}
    text = _mesh("Schedule", schedule="@every 10m", type="PodChaos", podChaos=inner, concurrencyPolicy="Allow")
    spec = spec_of(text)
    assert (spec["schedule"], spec["concurrencyPolicy"]) == ("*/10 * * * *", "Allow")


def test_a_workflow_runs_one_after_another_and_side_by_side() -> None:
    def template(name: str, type_: str, **more: Any) -> dict[str, Any]:
        return {"name": name, "templateType": type_, **more}

    delay = {"action": "delay", "mode": "one", "selector": SHOP, "delay": {"latency": "10ms"}}
    loss = {"action": "loss", "mode": "one", "selector": SHOP, "loss": {"loss": "5"}}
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
    seen = [(step["durationSeconds"], step.get("delayBeforeSeconds"), len(step.get("faults", [1]))) for step in steps]
    assert seen == [(20, None, 2), (10, None, 1), (20, 10, 1)]


def _litmus(name: str, probes: list[Any] | None = None, **variables: str) -> str:
    env = [{"name": key, "value": value} for key, value in variables.items()]
    experiment = {"name": name, "spec": {"components": {"env": env}, "probe": probes or []}}
    spec = {"appinfo": {"appns": "shop", "applabel": "app=web"}, "experiments": [experiment]}
    document = {"apiVersion": "litmuschaos.io/v1alpha1", "kind": "ChaosEngine", "metadata": {"name": "e"}, "spec": spec}
    return yaml.safe_dump(document)


@pytest.mark.parametrize(
    ("name", "variables", "fault"),
    [
        ("pod-delete", {"CHAOS_INTERVAL": "60", "FORCE": "false"}, ("pod_kill", {})),
        ("pod-delete", {}, ("pod_kill", {"graceSeconds": 0, "every": {"seconds": 5}})),
        (
            "pod-network-loss",
            {"NETWORK_PACKET_LOSS_PERCENTAGE": "30"},
            ("packet_loss", {"percent": 30, "direction": "outgoing"}),
        ),
        ("pod-memory-hog", {}, ("memory_pressure", {"bytes": 500 * 2**20})),  # as there, not all of it
        ("pod-cpu-hog", {}, ("cpu_load", {"workers": 1})),
        ("kafka-broker-pod-failure", {"CHAOS_INTERVAL": "60"}, ("pod_kill", {"graceSeconds": 0})),
        ("pod-http-status-code", {"STATUS_CODE": "503"}, ("http_error", {"statusCode": 503})),
        ("pod-dns-error", {"TARGET_HOSTNAMES": "db.shop"}, ("dns_answer", {"names": ["db.shop"], "error": "nxdomain"})),
        (
            "pod-dns-error",
            {"TARGET_HOSTNAMES": '["a", "b"]'},
            ("dns_answer", {"names": ["a", "b"], "error": "nxdomain"}),
        ),
        ("container-kill", {"SIGNAL": "SIGTERM"}, ("process_kill", {"every": {"seconds": 10}, "signal": "SIGTERM"})),
        ("cpu-hog", {"CPU_CORES": "2"}, ("cpu_load", {"workers": 2})),  # without the word `pod-`, as often written
    ],
)
def test_litmus(name: str, variables: dict[str, str], fault: Any) -> None:
    assert faults_of(_litmus(name, TOTAL_CHAOS_DURATION="60", **variables)) == [fault]


def test_litmus_takes_a_share_of_the_nodes() -> None:
    text = _litmus("node-cpu-hog", NODE_LABEL="role=worker", NODES_AFFECTED_PERC="50", UNHEARD_OF="1")
    assert spec_of(text)["targetNodes"] == {"selector": {"role": "worker"}, "percent": 50}
    [remark] = imported(text).remarks.lost
    assert remark.text == "there is no setting UNHEARD_OF here"


@pytest.mark.parametrize(
    ("repeat", "line"),
    [
        ({"properties": {"minChaosInterval": "2m"}, "workHours": {"includedHours": "0-12"}}, "*/2 0-12 * * *"),
        ({"properties": {"minChaosInterval": "1h"}, "workDays": {"includedDays": "Mon, Tue"}}, "0 * * * Mon,Tue"),
        ({"properties": {"minChaosInterval": {"hour": {"everyNthHour": 3, "minuteOfTheHour": 5}}}}, "5 */3 * * *"),
        ({"properties": {"minChaosInterval": {"minute": {"everyNthMinute": 20}}}}, "*/20 * * * *"),
        ({"workDays": {"includedDays": "Sat"}, "workHours": {"includedHours": "2-4"}}, "0 2 * * Sat"),
    ],
)
def test_schedules_of_litmus(repeat: dict[str, Any], line: str) -> None:
    document = yaml.safe_load(_litmus("pod-delete"))
    spec = {"schedule": {"repeat": repeat}, "engineTemplateSpec": document["spec"]}
    assert spec_of(yaml.safe_dump({**document, "kind": "ChaosSchedule", "spec": spec}))["schedule"] == line


def test_probes_of_litmus() -> None:
    check = {
        "name": "errors",
        "type": "promProbe",
        "mode": "OnChaos",
        "promProbe/inputs": {
            "endpoint": "http://prometheus:9090",
            "query": "rate(errors[1m])",
            "comparator": {"criteria": "<", "value": "0.1"},
        },
        "runProperties": {"interval": "5s", "attempt": 3, "probeTimeout": 2000},  # milliseconds, by their number
    }
    [found] = spec_of(_litmus("pod-network-loss", [check], TOTAL_CHAOS_DURATION="60"))["steadyState"]
    assert (found["expect"], found["during"], found["intervalSeconds"]) == ({"below": 0.1}, ["chaos"], 5)
    assert found["timeoutSeconds"] == 2


@pytest.mark.parametrize("criteria", ["equal", "==", "notEqual", "!=", "oneOf", "<", "<=", ">", ">=", "between", "odd"])
def test_no_status_is_right_that_litmus_takes_for_wrong(criteria: str) -> None:
    """Where it cannot be said, a remark tells which are right here."""
    command = "curl -s -o /dev/null -w '%{http_code}' http://web.shop/"
    comparator = {"type": "int", "criteria": criteria, "value": "204,404" if criteria == "between" else "404"}
    check = {"name": "a", "type": "cmdProbe", "cmdProbe/inputs": {"command": command, "comparator": comparator}}
    text = _litmus("pod-network-loss", [check], TOTAL_CHAOS_DURATION="60")
    [found] = spec_of(text)["steadyState"]
    ours = found.get("expect", {}).get("status", ["2xx"])
    right = {
        **dict.fromkeys(("equal", "==", "oneOf"), range(404, 405)),
        **dict.fromkeys(("notEqual", "!="), (*range(100, 404), *range(405, 600))),
        **{"<": range(100, 404), "<=": range(100, 405), ">": range(405, 600), ">=": range(404, 600)},
        "between": range(204, 405),
    }
    here = [code for code in range(100, 600) if code in ours or f"{code // 100}xx" in ours]
    if criteria in right and not imported(text).remarks.lost:
        assert here == list(right[criteria])
    else:
        assert set(here) <= set(right.get(criteria, here))
        assert "right here" in _lost(text)


@pytest.mark.parametrize(
    ("command", "comparator", "expect"),
    [
        ("-w '%{time_total}' -o /dev/null", {"type": "float", "criteria": "<", "value": "0.5"}, {"belowMs": 500}),
        ("-s", {"type": "string", "criteria": "contains", "value": "a.b"}, {"body": {"matches": "a\\.b"}}),
        ("-s", {"type": "string", "criteria": "notMatches", "value": "error"}, {}),
    ],
)
def test_what_curl_writes(command: str, comparator: dict[str, str], expect: dict[str, Any]) -> None:
    inputs = {"command": f"curl {command} http://web.shop/", "comparator": comparator}
    check = {"name": "a", "type": "cmdProbe", "cmdProbe/inputs": inputs}
    text = _litmus("pod-network-loss", [check], TOTAL_CHAOS_DURATION="60")
    assert spec_of(text)["steadyState"][0].get("expect", {}) == expect
    assert bool(expect) != bool(imported(text).remarks.lost)


def test_one_of_several_statuses_may_be_right() -> None:
    method = {"get": {"criteria": "oneOf", "responseCode": "[200,301]"}}
    check = {"name": "shop", "type": "httpProbe", "httpProbe/inputs": {"url": "http://shop/", "method": method}}
    [found] = spec_of(_litmus("container-kill", [check]))["steadyState"]
    assert found["expect"] == {"status": [200, 301]}


def test_deleted_pods_must_come_back_as_in_litmus() -> None:
    spec = spec_of(_litmus("pod-delete"))
    [found] = spec["steadyState"]
    assert (found["parameters"]["selector"], found["during"]) == ({"app": "web"}, ["before", "after"])
    assert (spec["recoverWithinSeconds"], spec["steps"][0]["durationSeconds"]) == (180, 15)


def test_chaos_mesh_kills_without_grace() -> None:
    assert faults_of(_mesh("PodChaos", action="pod-kill", selector=SHOP)) == [("pod_kill", {"graceSeconds": 0})]


def test_an_engine_has_the_settings_of_its_experiment() -> None:
    env = [{"name": "NETWORK_LATENCY", "value": "7"}, {"name": "JITTER", "value": "3"}]
    definition = {
        "apiVersion": "litmuschaos.io/v1alpha1", "kind": "ChaosExperiment",
        "metadata": {"name": "pod-network-latency"}, "spec": {"definition": {"image": "a", "env": env}},
    }  # fmt: skip
    text = f"{_litmus('pod-network-latency', JITTER='1')}---\n{yaml.safe_dump(definition)}"
    assert (faults_of(text), _lost(text)) == ([("network_delay", {"delayMs": 7, "jitterMs": 1})], "")


def test_the_tasks_of_a_graph_begin_when_those_before_have_ended() -> None:
    def applies(name: str) -> dict[str, Any]:
        return {"name": name, "resource": {"manifest": _litmus(name, TOTAL_CHAOS_DURATION="10")}}

    tasks = [
        {"name": "c", "template": "pod-dns-error", "dependencies": ["a", "b"]},
        {"name": "a", "template": "pod-cpu-hog"},
        {"name": "b", "template": "rest"},
    ]
    templates = [
        {"name": "all", "dag": {"tasks": tasks}},
        {"name": "rest", "suspend": {"duration": "25s"}},
        *map(applies, ("pod-dns-error", "pod-cpu-hog", "pod-network-loss")),
    ]
    spec = {"entrypoint": "all", "templates": templates}
    steps = spec_of(yaml.safe_dump({"apiVersion": "argoproj.io/v1alpha1", "kind": "Workflow", "spec": spec}))["steps"]
    assert [(step["scenario"], step.get("delayBeforeSeconds")) for step in steps] == [
        ("cpu_load", None), ("dns_answer", 15)
    ]  # fmt: skip


def test_a_check_at_the_end_of_a_workflow_is_asked_afterwards() -> None:
    check = {"mode": "Synchronous", "http": {"url": "http://web.shop/"}}
    templates = [
        {"name": "all", "templateType": "Serial", "children": ["fail", "check"]},
        {"name": "fail", "templateType": "PodChaos", "deadline": "9s", "podChaos": {"action": "pod-failure"}},
        {"name": "check", "templateType": "StatusCheck", "statusCheck": check},
    ]
    spec = {"entry": "all", "templates": templates}
    text = yaml.safe_dump({"apiVersion": "chaos-mesh.org/v1alpha1", "kind": "Workflow", "spec": spec})
    assert spec_of(text)["steadyState"][0]["during"] == ["after"]


def test_an_engine_that_a_workflow_applies() -> None:
    engine = _litmus("pod-network-loss", TOTAL_CHAOS_DURATION="60")
    template = {"name": "late", "resource": {"action": "create", "manifest": engine}}
    workflow = {"apiVersion": "argoproj.io/v1alpha1", "kind": "Workflow", "spec": {"templates": [template]}}
    assert faults_of(yaml.safe_dump(workflow)) == faults_of(engine)


def test_two_phases_that_expect_different_answers_of_the_same_page() -> None:
    def check(name: str, status: str) -> dict[str, Any]:
        http = {"url": "http://web.shop/", "criteria": {"statusCode": status}}
        return {"name": name, "templateType": "StatusCheck", "deadline": "9s", "statusCheck": {"http": http}}

    kill = {"action": "pod-kill", "mode": "one", "selector": {"labelSelectors": {"app": "web"}}}
    templates = [
        {"name": "all", "templateType": "Serial", "children": ["works", "kill", "fails"]},
        {"name": "kill", "templateType": "PodChaos", "deadline": "9s", "podChaos": kill},
        *(check("works", "200"), check("fails", "502")),
    ]
    text = yaml.safe_dump({"apiVersion": "chaos-mesh.org/v1alpha1", "kind": "Workflow", "metadata": {"name": "a"},
                           "spec": {"entry": "all", "templates": templates}})  # fmt: skip
    assert [probe["name"] for probe in spec_of(text)["steadyState"]] == ["works"]
    assert "'fails' expects another answer than 'works'" in _lost(text)


def test_remarks_have_their_lines_also_within_workflows() -> None:
    engine = {"kind": "ChaosEngine", "metadata": {}, "spec": {"experiments": [{"name": "unheard-of"}]}}
    inner = yaml.safe_dump(engine).replace("\n", "\n            ")
    text = f"""apiVersion: argoproj.io/v1alpha1
kind: Workflow
spec:
  templates:
  - name: kill
    inputs:
      artifacts:
      - raw:
          data: |
            {inner}"""
    [line] = [number for number, said in enumerate(text.splitlines(), 1) if "unheard-of" in said]
    assert f"foreign.yaml:{line}: spec.experiments[0]: unheard-of" in _lost(text)
