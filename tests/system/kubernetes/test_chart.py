"""Tests with real Helm that the chart installs the same resources as the Kustomize overlay."""

import json
import subprocess
from pathlib import Path
from typing import Any

import pytest
import yaml

from raftchaos.analytics.objective_file import read_model, read_objectives
from raftchaos.analytics.resources.catalog import DiscoveryFile
from raftchaos.analytics.spec.objective import PrometheusSource
from raftchaos.monitoring.notifiers.config import NotifierSettings, notifier_settings
from raftchaos.node.config import parse_config
from tests.support.real_kubernetes.api_server import DEPLOY, render_manifests
from tests.support.real_kubernetes.control_plane import missing_program_requirement, program
from tests.support.requirements import require

pytestmark = pytest.mark.servers

CHART = str(DEPLOY.parent / "helm" / "raftchaos")


@pytest.fixture(autouse=True)
def _require_helm() -> None:
    require(not missing_program_requirement(), missing_program_requirement())


def helm(*words: str, namespace: str = "raftchaos") -> subprocess.CompletedProcess[str]:
    """Run a Helm command on the chart."""
    command = [program("helm"), *words, CHART, "--namespace", namespace]
    return subprocess.run(command, capture_output=True, text=True, timeout=60, check=False)


def objects(text: str) -> dict[tuple[str, str], Any]:
    """Return the resources in a manifest, except for the hooks and the namespace that Helm creates."""
    resources = {
        (resource["kind"], resource["metadata"]["name"]): resource
        for resource in yaml.safe_load_all(text)
        if resource and "helm.sh/hook" not in resource["metadata"].get("annotations", {})
    }
    return {key: resource for key, resource in resources.items() if key != ("Namespace", "raftchaos")}


def test_it_installs_what_the_overlay_does() -> None:
    lint = helm("lint", "--strict")
    assert lint.returncode == 0, lint
    resources = objects(helm("template", "--include-crds").stdout)
    assert resources == objects(yaml.safe_dump_all(render_manifests("production")))


def test_its_values() -> None:
    assert "add -n raftchaos" in helm("template", namespace="default").stderr
    values = "image=registry.example/chaos:2,voters=1,operators=1,nodes=false"
    resources = objects(helm("template", "--set", values).stdout)
    peers = resources["StatefulSet", "raftchaos"]["spec"]
    operators = resources["Deployment", "raftchaos-operator"]["spec"]
    assert (peers["replicas"], operators["replicas"]) == (1, 1)
    assert peers["template"]["spec"]["containers"][0]["image"] == "registry.example/chaos:2"
    assert ("DaemonSet", "raftchaos-node") not in resources


@pytest.mark.parametrize(
    ("key", "workload"),
    [
        ("voterPods", ("StatefulSet", "raftchaos")),
        ("operatorPods", ("Deployment", "raftchaos-operator")),
        ("nodePods", ("DaemonSet", "raftchaos-node")),
    ],
)
def test_the_values_of_one_kind_of_pod_change_only_that_kind(key: str, workload: tuple[str, str]) -> None:
    values = {
        "tolerations": [{"key": "dedicated", "operator": "Exists"}],
        "nodeSelector": {"pool": "staging"},
        "priorityClassName": "chaos",
        "resources": {"limits": {"memory": "2Gi"}},
    }
    expected = objects(helm("template").stdout)
    pod = expected[workload]["spec"]["template"]["spec"]
    pod["tolerations"] = values["tolerations"]
    pod["nodeSelector"]["pool"] = "staging"
    pod["priorityClassName"] = "chaos"
    pod["containers"][0]["resources"]["limits"]["memory"] = "2Gi"
    assert objects(helm("template", "--set-json", f"{key}={json.dumps(values)}").stdout) == expected
    assert "tolerance" in helm("template", "--set", f"{key}.tolerance=1").stderr


def test_all_pods_get_the_pull_secrets_and_the_observers_can_do_without_tolerations() -> None:
    resources = objects(
        helm("template", "--set-json", 'imagePullSecrets=[{"name":"a"}],nodePods.tolerations=[]').stdout
    )
    pods = {
        kind: resource["spec"]["template"]["spec"]
        for (kind, _), resource in resources.items()
        if "template" in resource.get("spec", {})
    }
    assert [pod["imagePullSecrets"] for pod in pods.values()] == [[{"name": "a"}]] * 3
    assert pods["DaemonSet"]["tolerations"] == []


def test_the_values_of_0_4_0_suffice() -> None:
    """`helm upgrade --reuse-values` leaves out the defaults of the values that were added since."""
    without_new_values = "imagePullSecrets=null,voterPods=null,operatorPods=null,nodePods=null,notifiers=null"
    assert objects(helm("template", "--set", without_new_values).stdout) == objects(helm("template").stdout) != {}


def test_all_pods_of_the_stateful_set_vote_and_no_others() -> None:
    resources = objects(helm("template", "--set", "voters=5").stdout)
    peers = resources["StatefulSet", "raftchaos"]["spec"]
    (voter_script,) = peers["template"]["spec"]["containers"][0]["args"]
    assert peers["replicas"] == 5
    assert "--observer" not in voter_script
    (node_script,) = resources["DaemonSet", "raftchaos-node"]["spec"]["template"]["spec"]["containers"][0]["args"]
    assert "raftchaos peer --observer " in node_script
    assert "expected 1, 3, 5 or 7" in helm("template", "--set", "voters=4").stderr


@pytest.mark.parametrize("workload", [("StatefulSet", "raftchaos"), ("DaemonSet", "raftchaos-node")])
def test_every_peer_that_may_run_a_check_gets_the_ca_and_the_secrets(workload: tuple[str, str]) -> None:
    resources = objects(helm("template", "--set", "caConfigMap=ca,secrets.shop=login").stdout)
    (container,) = resources[workload]["spec"]["template"]["spec"]["containers"]
    paths = {mount["mountPath"] for mount in container["volumeMounts"]}
    assert {"/etc/raftchaos/ca", "/etc/raftchaos/secrets/shop"} <= paths
    assert "raftchaos peer --secrets /etc/raftchaos/secrets " in container["args"][0]


OBJECTIVE = {"name": "disks", "kind": "saturation", "prometheus": "https://prometheus", "query": 'a{b="c"}\n/ d'}


def test_the_operator_reads_objectives_as_they_are_in_the_values() -> None:
    entries = [{**OBJECTIVE, "above": 1e-7, "below": 5e12}]
    resources = objects(helm("template", "--set-json", f"objectives={json.dumps(entries)}").stdout)
    (objective,) = read_objectives(resources["ConfigMap", "raftchaos-objectives"]["data"]["objectives.yaml"], "values")
    assert objective.source == PrometheusSource(OBJECTIVE["prometheus"], OBJECTIVE["query"])
    assert objective.limits == {"above": 1e-7, "below": 5e12}


@pytest.mark.parametrize(
    "fields",
    [{"name": "Disk space"}, {"belov": 1}, {"headers": {"Authorization": "Bearer 1"}}, {"prometheus": "https://a:b@c"}],
)
def test_helm_refuses_a_malformed_objective_and_credentials(fields: dict[str, Any]) -> None:
    result = helm("template", "--set-json", f"objectives={json.dumps([{**OBJECTIVE, **fields}])}")
    assert result.returncode != 0
    assert next(iter(fields)) in result.stderr


def test_the_operator_reads_the_discovery_as_it_is_in_the_values() -> None:
    entry = {"name": "queue", "labels": [], "used": "waiting", "capacity": 5_000_000}
    values = {"prometheus": "http://prometheus", "catalog": {"resources": [entry], "limits": {"volumes": 0.8}}}
    resources = objects(helm("template", "--set-json", f"discover={json.dumps(values)}").stdout)
    text = resources["ConfigMap", "raftchaos-objectives"]["data"]["discover.yaml"]
    catalog = read_model(DiscoveryFile, text, "values").catalog
    assert (catalog.limits, float(catalog.resources[0].capacity or 0)) == ({"volumes": 0.8}, 5_000_000)
    assert "prometheus" in helm("template", "--set", "discover.prometheus=https://a:b@c").stderr


SLACK = {"name": "chat", "type": "slack", "secretKeyRef": {"name": "slack", "key": "url"}, "only": "failures"}
WEBHOOK = {"name": "own", "type": "webhook", "url": "https://a.example/b", "secretKeyRef": {"name": "own", "key": "k"}}


def test_the_voters_read_the_notifiers_as_they_are_in_the_values() -> None:
    notifiers = [{**SLACK, "consoleUrl": "https://chaos"}, WEBHOOK]
    resources = objects(helm("template", "--set-json", f"notifiers={json.dumps(notifiers)}").stdout)
    annotations = resources["StatefulSet", "raftchaos"]["spec"]["template"]["metadata"]["annotations"]
    settings = parse_config(annotations["raftchaos.io/settings"], Path("peer.yaml"))
    assert notifier_settings(settings["notifiers"]) == (
        NotifierSettings(
            "chat", "slack", "", "/run/notifiers/chat.secret", only_failures=True, console_url="https://chaos"
        ),
        NotifierSettings("own", "webhook", "https://a.example/b", "/run/notifiers/own.secret"),
    )


@pytest.mark.parametrize(
    ("notifiers", "word"),
    [
        ([{**SLACK, "url": "https://hooks.slack.com/services/secret"}], "url"),
        ([{**WEBHOOK, "url": "https://user:password@a.example"}], "url"),
        ([{**WEBHOOK, "url": "http://a.example"}], "url"),
        ([{**SLACK, "type": "webhook"}], "url"),
        ([{**SLACK, "secretKeyRef": {"name": "slack"}}], "key"),
        ([SLACK, SLACK], "twice"),
    ],
)
def test_helm_refuses_a_notifier_that_shows_a_secret_or_would_stop_the_voters(notifiers: list[Any], word: str) -> None:
    result = helm("template", "--set-json", f"notifiers={json.dumps(notifiers)}")
    assert result.returncode != 0
    assert word in result.stderr
