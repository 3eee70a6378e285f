"""Experiments of the Chaos Toolkit."""

from __future__ import annotations

import json
from typing import Any

import pytest
import yaml

from raftchaos.json_paths import find
from raftchaos.model.loading import parse_submission
from raftchaos.model.variables import Given, with_given
from tests.unit.imports.importing import faults_of, imported, spec_of


def _action(module: str, function: str, **arguments: Any) -> dict[str, Any]:
    provider = {"type": "python", "module": module, "func": function, "arguments": arguments}
    return {"type": "action", "name": function, "provider": provider}


def _runs(path: str, arguments: str = "") -> dict[str, Any]:
    return {"type": "action", "name": path, "provider": {"type": "process", "path": path, "arguments": arguments}}


def _probe(tolerance: Any, **provider: Any) -> dict[str, Any]:
    return {"type": "probe", "name": "answers", "tolerance": tolerance, "provider": {"type": "http", **provider}}


SLOW = _action("chaostoxi.toxic.actions", "create_latency_toxic", for_proxy="db", toxic_name="slow", latency=300)


def _experiment(*method: Any, **more: Any) -> str:
    return yaml.safe_dump({"title": "Does it hold?", "description": "", "method": list(method), **more})


def test_a_fault_lasts_until_it_is_removed() -> None:
    removed = _action("chaostoxi.toxic.actions", "delete_toxic", for_proxy="db", toxic_name="slow")
    [step] = spec_of(_experiment({**SLOW, "pauses": {"after": 20}}, removed, _runs("sleep", "5")))["steps"]
    assert (step["scenario"], step["durationSeconds"]) == ("latency", 20)
    assert step["parameters"]["latencyMs"] == 300


def test_without_an_end_it_gets_one_and_says_so() -> None:
    found = imported(_experiment(SLOW))
    assert found.documents[0]["spec"]["steps"][0]["durationSeconds"] == 60
    assert "has no end" in next(iter(found.remarks.decided)).text
    assert not found.remarks.lost


def test_pauses_between_faults_stay() -> None:
    first = {**_runs("stress-ng", "--cpu 2 --timeout 10s"), "pauses": {"after": 30}}
    steps = spec_of(_experiment(first, _runs("stress-ng", "--vm 1 --vm-bytes 64M --timeout 5s")))["steps"]
    assert [(step["scenario"], step["durationSeconds"], step.get("delayBeforeSeconds")) for step in steps] == [
        ("cpu_load", 10, None),
        ("memory_pressure", 5, 30),
    ]


def test_what_runs_in_the_background_runs_together() -> None:
    load = {**_runs("stress-ng", "--cpu 2 --timeout 10s"), "background": True}
    [step] = spec_of(_experiment(load, _runs("stress-ng", "--hdd 1 --timeout 10s")))["steps"]
    assert [fault["type"] for fault in step["faults"]] == ["cpu_load", "disk_io_load"]


@pytest.mark.parametrize(
    ("tolerance", "expect"),
    [
        (200, {"status": 200}),
        ([200, 204], {"status": [200, 204]}),  # a choice, not a range
        ({"type": "regex", "pattern": "o+k", "target": "body"}, {"body": {"matches": "o+k"}}),
        ({"type": "jsonpath", "path": "$.a", "expect": ["b"]}, {"body": {"jsonPath": "$.a", "equals": "b"}}),
        ({"type": "range", "range": [200, 202], "target": "status"}, {"status": [200, 201, 202]}),
        ({"type": "range", "range": [200, 301], "target": "status"}, {"status": ["2xx", 300, 301]}),
        ({"type": "regex", "pattern": "^[23]", "target": "status"}, {"status": ["2xx", "3xx"]}),
    ],
)
def test_tolerances_of_http(tolerance: Any, expect: dict[str, Any]) -> None:
    probe = _probe(tolerance, url="http://shop/${path}", timeout=3)
    hypothesis = {"title": "", "probes": [probe]}
    text = _experiment(SLOW, configuration={"path": "cart"}, **{"steady-state-hypothesis": hypothesis})
    [found] = spec_of(text)["steadyState"]
    assert found["parameters"] == {"url": "http://shop/cart"}
    assert (found["expect"], found["timeoutSeconds"]) == (expect, 3)


def test_a_choice_of_exit_codes_is_told_as_lost() -> None:
    probe = _probe([0, 1], type="process", path="check")
    text = _experiment(SLOW, **{"steady-state-hypothesis": {"title": "", "probes": [probe]}})
    assert any("here the program must end with 0" in remark.text for remark in imported(text).remarks.lost)


def test_the_hypothesis_holds_before_the_rollbacks_too() -> None:
    hypothesis = {"title": "", "probes": [_probe(200, url="http://shop/")]}
    slow = {**SLOW, "pauses": {"after": 2}}
    removed = _action("chaostoxi.toxic.actions", "delete_toxic", for_proxy="db", toxic_name="slow")
    after = spec_of(_experiment(slow, rollbacks=[removed], **{"steady-state-hypothesis": hypothesis}))
    assert after["steadyState"][0]["during"] == ["before", "chaos", "after"]
    assert after["steps"][0]["durationSeconds"] == 10  # time enough to notice it
    within = spec_of(_experiment(slow, removed, **{"steady-state-hypothesis": hypothesis}))
    assert within["steadyState"][0]["during"] == ["before", "after"]
    asked = _experiment(slow, {"ref": "answers"}, removed, **{"steady-state-hypothesis": hypothesis})
    assert spec_of(asked)["steadyState"][0]["during"] == ["before", "chaos", "after"]


@pytest.mark.parametrize(
    ("command", "arguments", "fault"),
    [
        ("pkill", "-9 nginx", ("process_kill", {"name": "nginx", "signal": "SIGKILL"})),
        ("killall", "-s SIGHUP nginx", ("process_kill", {"name": "nginx", "signal": "SIGHUP"})),
        ("sudo", "systemctl restart nginx", ("process_restart", {"unit": "nginx.service"})),
        ("docker", "pause db", ("process_pause", {"container": "db"})),
        ("docker", "stop -t 5 db", ("process_pause", {"container": "db"})),  # it must go on afterwards
        ("service", "nginx stop", ("process_pause", {"name": "nginx"})),
        (
            "tc",
            "qdisc add dev eth0 root netem delay 100ms 20ms",
            ("network_delay", {"interface": "eth0", "delayMs": 100, "jitterMs": 20}),
        ),
        (
            "iptables",
            "-A OUTPUT -p tcp --dport 5432 -j DROP",
            ("partition", {"ports": 5432, "protocol": "tcp", "direction": "outgoing"}),
        ),
        (
            "iptables",
            "-I INPUT 1 -i eth0 -p tcp -m multiport --dports 5432,8000:8010 -j DROP",
            (
                "partition",
                {
                    "interface": "eth0",
                    "protocol": "tcp",
                    "localPorts": [5432, "8000-8010"],
                    "direction": "incoming",
                },
            ),
        ),
        (
            "tc",
            "qdisc add dev eth0 root tbf rate 8mbit burst 32kbit latency 400ms",
            ("network_bandwidth", {"interface": "eth0", "kilobytesPerSecond": 1000, "direction": "outgoing"}),
        ),
        ("pkill", "-STOP nginx", ("process_pause", {"name": "nginx"})),
        ("pkill", "-10 nginx", ("process_kill", {"name": "nginx", "signal": "SIGUSR1"})),
        ("stress", "--vm 2 --vm-bytes 64M -t 5s", ("memory_pressure", {"bytes": 128 * 1024 * 1024})),
        ("stress-ng", "--vm 2 --vm-bytes 64M -t 5s", ("memory_pressure", {"bytes": 64 * 1024 * 1024})),
        ("sh", "-c 'pkill -f checkout.jar'", ("process_kill", {"commandLine": "*checkout.jar*", "signal": "SIGTERM"})),
    ],
)
def test_programs_that_break_something(command: str, arguments: str, fault: Any) -> None:
    assert faults_of(_experiment(_runs(command, arguments))) == [fault]


@pytest.mark.parametrize(
    "command",
    [
        "iptables -A OUTPUT -d 10.0.0.5 -m statistic --mode random --probability 0.3 -j DROP",
        "iptables -A INPUT ! -s 10.0.0.5 -j DROP",
        "pkill -u www-data php-fpm",
        "tc qdisc add dev eth0 parent 1:3 netem delay 100ms",
    ],
)
def test_a_command_that_chooses_by_other_means_does_not_become_a_wider_fault(command: str) -> None:
    program, _, arguments = command.partition(" ")
    found = imported(_experiment(_runs(program, arguments)))
    assert found.documents == []
    assert "is not run" in next(iter(found.remarks.lost)).text


@pytest.mark.parametrize(
    ("begin", "end"),
    [
        ("iptables -A INPUT -s 10.0.0.5 -j DROP", "iptables -F"),
        ("iptables -A INPUT -s 10.0.0.5 -j DROP", "iptables -F INPUT"),
        ("iptables -I INPUT 1 -s 10.0.0.5 -j DROP", "iptables -D INPUT -s 10.0.0.5 -j DROP"),
        ("pkill -STOP nginx", "pkill -CONT nginx"),
    ],
)
def test_a_fault_ends_with_the_command_that_ends_it(begin: str, end: str) -> None:
    first, last = (_runs(program, arguments) for program, _, arguments in (one.partition(" ") for one in (begin, end)))
    text = _experiment({**first, "pauses": {"after": 20}}, {**last, "pauses": {"after": 30}})
    assert [step["durationSeconds"] for step in spec_of(text)["steps"]] == [20]


def test_commands_in_pods_are_read_as_a_shell_does() -> None:
    said = {"cmd": "sh -c 'stress-ng --cpu 1 --timeout 20s'", "label_selector": "app=web", "container_name": "main"}
    [step] = spec_of(_experiment(_action("chaosk8s.pod.actions", "exec_in_pods", **said)))["steps"]
    assert (step["scenario"], step["durationSeconds"], step["targetPods"]["container"]) == ("cpu_load", 20, "main")


def test_what_is_unknown_is_told_with_its_line() -> None:
    text = _experiment(SLOW, _action("chaosaws.ec2.actions", "stop_instances"), nonsense=1)
    lost = [str(remark) for remark in imported(text).remarks.lost]
    line = next(number for number, said in enumerate(text.splitlines(), 1) if "module: chaosaws" in said)
    assert any("chaosaws.ec2.actions.stop_instances has no equivalent" in remark for remark in lost)
    assert any(f":{found}:" in lost[0] for found in range(line - 4, line + 1))
    assert any("nonsense" in remark for remark in lost)


def test_that_a_field_is_absent_is_not_turned_around() -> None:
    probe = _probe({"type": "jsonpath", "path": "$.error", "count": 0}, url="http://shop/")
    text = _experiment(SLOW, **{"steady-state-hypothesis": {"title": "", "probes": [probe]}})
    path = spec_of(text)["steadyState"][0]["expect"]["body"]["jsonPath"]
    assert find(path, {"ok": True})
    assert not find(path, {"ok": True, "error": 1})


def test_the_ends_of_a_range_are_in_it() -> None:
    provider = {"type": "python", "module": "chaosprometheus.probes", "func": "query", "arguments": {"query": "up"}}
    probe = {"type": "probe", "name": "up", "tolerance": [1, 5], "provider": provider}
    text = _experiment(SLOW, **{"steady-state-hypothesis": {"title": "", "probes": [probe]}})
    expect = spec_of(text)["steadyState"][0]["expect"]
    assert expect["above"] < 1
    assert expect["below"] > 5


def test_a_resource_of_chaos_mesh_within_an_experiment() -> None:
    selector = {"namespaces": ["shop"], "labelSelectors": {"app": "web"}}
    spec = {"action": "delay", "delay": {"latency": "1s"}, "mode": "one", "selector": selector}
    resource = {
        "apiVersion": "chaos-mesh.org/v1alpha1",
        "kind": "NetworkChaos",
        "metadata": {"name": "x"},
        "spec": spec,
    }
    made = _action("chaosk8s.crd.actions", "create_custom_object", group="chaos-mesh.org", resource=resource)
    gone = _action("chaosk8s.crd.actions", "delete_custom_object", group="chaos-mesh.org", name="x")
    [step] = spec_of(_experiment({**made, "pauses": {"after": 25}}, gone))["steps"]
    assert (step["scenario"], step["durationSeconds"]) == ("network_delay", 25)


def test_requests_around_the_faults_are_hooks() -> None:
    request = {"type": "http", "url": "http://shop/maintenance", "method": "POST", "arguments": {"on": True}}
    tells = {"type": "action", "name": "tell", "provider": request}
    spec = spec_of(_experiment(tells, SLOW, rollbacks=[{**tells, "name": "tell again"}]))
    assert [(hook["name"], hook["at"]) for hook in spec["hooks"]] == [("tell", ["start"]), ("tell again", ["end"])]
    assert "is not sent in between" in next(iter(imported(_experiment(SLOW, tells)).remarks.lost)).text


def test_the_hypothesis_stays_when_no_fault_does() -> None:
    stops = _action("chaosaws.ec2.actions", "stop_instances")
    hypothesis = {"title": "", "probes": [_probe(200, url="http://shop/")]}
    spec = spec_of(_experiment(stops, **{"steady-state-hypothesis": hypothesis}))
    assert (spec["steadyState"][0]["name"], spec["steps"][0]["scenario"]) == ("answers", "custom")


def test_probes_of_the_method_are_asked_at_their_time() -> None:
    waits = _action("chaosk8s.deployment.probes", "deployment_available_and_healthy", name="web")
    kill = {**_runs("pkill", "nginx"), "pauses": {"after": 20}}
    probes = [{**_probe(200, url="http://shop/"), "name": name} for name in ("early", "late")]
    found = spec_of(_experiment(probes[0], kill, probes[1], rollbacks=[waits]))["steadyState"]
    assert [probe["during"] for probe in found] == [["before"], ["after"], ["after"]]


def test_safeguards_are_probes_that_end_the_experiment() -> None:
    always = {**_probe(200, url="http://db/"), "name": "db", "frequency": 5}
    provider = {
        "module": "chaosaddons.controls.safeguards",
        "arguments": {"probes": [_probe(200, url="http://shop/"), always]},
    }
    once, again = spec_of(_experiment(SLOW, controls=[{"name": "safe", "provider": provider}]))["steadyState"]
    assert (once["during"], again["during"], again["intervalSeconds"]) == (["before"], ["before", "chaos"], 5)


def test_what_the_method_ends_at_once_is_short() -> None:
    text = _experiment(_runs("docker", "stop db"), _runs("docker", "start db"))
    assert spec_of(text)["steps"][0]["durationSeconds"] == 10


def test_the_pause_of_an_action_in_the_background_delays_no_other() -> None:
    first = {**_runs("pkill", "nginx"), "background": True, "pauses": {"after": 20}}
    [step] = spec_of(_experiment(first, _runs("pkill", "redis")))["steps"]
    assert len(step["faults"]) == 2


def test_what_a_rollback_ends_is_short_without_pauses() -> None:
    hypothesis = {"title": "", "probes": [_probe(200, url="http://shop/")]}
    rollback = _runs("docker", "start db")
    text = _experiment(_runs("docker", "stop db"), rollbacks=[rollback], **{"steady-state-hypothesis": hypothesis})
    assert spec_of(text)["steps"][0]["durationSeconds"] == 10


@pytest.mark.parametrize(
    ("function", "arguments", "expect"),
    [
        ("all_pods_healthy", {"ns": "shop"}, {"notReadyAtMost": 0}),
        ("deployment_available_and_healthy", {"name": "web"}, {"notReadyAtMost": 0}),
        ("count_min_pods", {"label_selector": "app=web", "min_count": 2}, {"readyAtLeast": 2}),
    ],
)
def test_pods_that_must_be_ready(function: str, arguments: dict[str, Any], expect: dict[str, Any]) -> None:
    asks = {**_action("chaosk8s.probes", function, **arguments), "type": "probe", "tolerance": True}
    [found] = spec_of(_experiment(asks, _runs("pkill", "nginx")))["steadyState"]
    assert (found["type"], found["expect"]) == ("kubernetes", expect)


@pytest.mark.parametrize(
    ("arguments", "where"),
    [
        ({"name": "one"}, {"targetNodes": {"names": ["one"]}}),
        ({"label_selector": "role=web"}, {"targetNodes": {"selector": {"role": "web"}}}),
        ({"label_selector": "${UNKNOWN}"}, {"targetNodes": {"selector": {"app": "set-the-label"}}}),
        ({"label_selector": "role=web", "count": 2}, {"targetNodes": {"selector": {"role": "web"}, "count": 2}}),
        ({}, {"targetNodes": {"count": 1}}),
        (
            {"pod_label_selector": "app=web", "pod_namespace": "shop"},
            {"targetPods": {"namespace": "shop", "selector": {"app": "web"}, "percent": 100}},
        ),
    ],
)
def test_nodes_to_drain(arguments: dict[str, Any], where: dict[str, Any]) -> None:
    spec = spec_of(_experiment(_action("chaosk8s.actions", "drain_nodes", **arguments)))
    assert where.items() <= {**spec, **spec["steps"][0]}.items()


_SLOW = {"type": "latency", "attributes": {"latency": 300}}


@pytest.mark.parametrize(
    "adds",
    [
        {"type": "http", "url": "http://toxiproxy:8474/proxies/db/toxics", "method": "POST", "arguments": _SLOW},
        {"type": "process", "path": "toxiproxy-cli", "arguments": "toxic add -t latency -a latency=300 db"},
        {"type": "process", "path": "curl", "arguments": ["toxiproxy:8474/proxies/db/toxics", "-d", json.dumps(_SLOW)]},
    ],
)
def test_toxics_by_any_way(adds: dict[str, Any]) -> None:
    removes = {"type": "http", "url": "http://toxiproxy:8474/proxies/db/toxics/latency_downstream", "method": "DELETE"}
    on = {"type": "action", "name": "on", "provider": adds, "pauses": {"after": 20}}
    off = {"type": "action", "name": "off", "provider": removes}
    [step] = spec_of(_experiment(on, off, _runs("sleep", "5")))["steps"]
    assert (step["scenario"], step["durationSeconds"], step["parameters"]["latencyMs"]) == ("latency", 20, 300)


def test_a_variable_alone_keeps_its_type() -> None:
    slow = _action("chaostoxi.toxic.actions", "create_latency_toxic", for_proxy="db", toxic_name="x", latency="${much}")
    assert faults_of(_experiment(slow, configuration={"much": 70}))[0][1]["latencyMs"] == 70


def test_programs_that_send_requests_are_loads() -> None:
    sends = {**_runs("hey", "-z 30s -q 5 http://shop/cart"), "background": True}
    assert spec_of(_experiment(sends, SLOW))["load"] == [
        {"name": "hey", "url": "http://shop/cart", "requestsPerSecond": 5}
    ]


def test_commands_that_need_a_shell_become_scripts_and_curl_a_request() -> None:
    def asks(name: str, path: str, arguments: str) -> dict[str, Any]:
        provider = {"type": "process", "path": path, "arguments": arguments}
        tolerance = {"type": "regex", "pattern": "^200$", "target": "stdout"}
        return {"type": "probe", "name": name, "tolerance": tolerance, "provider": provider}

    probes = [
        asks("Are 3 up?", "kubectl", "get pods | wc -l"),
        asks("ok", "curl", "-so /dev/null -w '%{http_code}' shop/"),
    ]
    script, request = spec_of(_experiment(SLOW, **{"steady-state-hypothesis": {"probes": probes}}))["steadyState"]
    assert script["parameters"] == {"command": ["are-3-up"]}
    assert (request["parameters"], request["expect"]) == ({"url": "http://shop/"}, {"status": [200]})


def test_all_probes_of_a_hypothesis_are_asked() -> None:
    """Also two of the same name, and one that the method asks again."""
    cart, pay = (_probe(200, url=f"http://shop/{page}", timeout=3) for page in ("cart", "pay"))
    slow = {**SLOW, "pauses": {"after": 20}}
    found = spec_of(_experiment(slow, cart, **{"steady-state-hypothesis": {"probes": [cart, pay]}}))["steadyState"]
    assert [probe["parameters"]["url"][-4:] for probe in found] == ["cart", "/pay"]
    assert {"before", "after"} <= set(found[0]["during"])


def test_a_service_has_no_more_time_than_there() -> None:
    hypothesis = {"steady-state-hypothesis": {"probes": [_probe(200, url="http://shop/")]}}
    for pause, within in (2, 10), (30, 30):
        text = _experiment({**_runs("pkill", "-f worker"), "pauses": {"after": pause}}, **hypothesis)
        spec, told = spec_of(text), " ".join(remark.text for remark in imported(text).remarks.decided)
        bounds = [claim["recoversWithinSeconds"] for claim in spec.get("assertions", [])]
        assert (spec["recoverWithinSeconds"], min([within, *bounds])) == (within, pause)
        assert (spec["steadyState"][0]["timeoutSeconds"], "waits as long as it takes there" in told) == (10, True)


def test_what_the_environment_names_stays_a_variable(monkeypatch: pytest.MonkeyPatch) -> None:
    end = _action("chaosk8s.pod.actions", "terminate_pods", label_selector="app=${app}", ns="${space}")
    configuration = {"space": {"type": "env", "key": "SPACE"}, "app": {"type": "env", "key": "APP", "default": "web"}}
    for space in None, "shop":
        if space:
            monkeypatch.setenv("SPACE", space)
        spec = spec_of(_experiment(end, configuration=configuration))
        assert spec["steps"][0]["targetPods"] == {"namespace": "{{ space }}", "selector": {"app": "{{ app }}"}}
        assert spec["variables"]["space"] == {"fromEnvironment": "SPACE", "default": "set-space"}
        assert spec["variables"]["app"] == {"fromEnvironment": "APP", "default": "web"}


def test_what_is_sent_without_a_type_is_a_form() -> None:
    request = {"type": "http", "url": "http://shop/", "method": "POST", "arguments": {"a": 1}}
    [hook] = spec_of(_experiment({"type": "action", "name": "tell", "provider": request}, SLOW))["hooks"]
    assert (hook["parameters"]["body"], *hook["parameters"]["headers"]) == ("a=1", "Content-Type")


def test_braces_of_others_are_no_expressions() -> None:
    request = {"type": "http", "url": "http://shop/", "method": "POST", "arguments": "{{ .Name }}"}
    text = _experiment({"type": "action", "name": "tell", "provider": request}, SLOW)
    filled = with_given(imported(text).documents[0], Given())
    assert parse_submission(filled, "").hooks[0].asks.parameters["body"] == "{{ .Name }}"


def test_long_experiments_have_the_time_that_they_need() -> None:
    text = _experiment({**SLOW, "pauses": {"after": 7200}})
    assert spec_of(text)["safety"]["deadlineSeconds"] > 7200


def test_without_any_step_it_says_so() -> None:
    found = imported(_experiment())
    assert not found.documents
    assert "no step is left" in next(iter(found.remarks.lost)).text
