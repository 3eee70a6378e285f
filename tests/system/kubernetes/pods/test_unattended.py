"""Tests that an installation needs no stored token, and follows its nodes. They run late: they revoke all tokens."""

import json
import os
import shutil
import time
from contextlib import ExitStack
from pathlib import Path

import pytest

from raftchaos.common.identity.certificates import create_csr
from raftchaos.common.identity.keystore import Keystore
from raftchaos.common.identity.subjects import PEER, Subject
from raftchaos.common.node_selection import CONTROL_PLANE_LABEL
from raftchaos.node.data_directory import read_identity
from tests.support.kubernetes_experiments import apply_partition, run_experiment
from tests.support.processes.cluster_driver import wait_until
from tests.support.real_kubernetes.images import BUSYBOX_IMAGE
from tests.support.real_kubernetes.kubectl import Json
from tests.support.real_kubernetes.pod_cluster import PodCluster, container_pid

pytestmark = [pytest.mark.release, pytest.mark.root, pytest.mark.kubernetes, pytest.mark.timeout(600, func_only=True)]

POLL_SECONDS = 3
"""Each look starts a process in a pod."""
CONTROL_PLANE = "node-role.kubernetes.io/control-plane"
JOIN_PROGRAM = """
import asyncio, pathlib, sys, time
from raftchaos.client.messages.cluster import JoinBody
from raftchaos.common.errors import RaftchaosError
from raftchaos.common.identity.service_accounts import PodAccount
from raftchaos.node.joining.join import join_with_account
name, kind, token_file = sys.argv[1:]
account = PodAccount(PodAccount.of_this_pod().server, pathlib.Path(token_file))
body = JoinBody(name, "0" * 32, "127.0.0.1:1", "127.0.0.1:2", observer=kind == "observer")
try:
    asyncio.run(join_with_account("raftchaos-0.raftchaos.raftchaos.svc:7480", account, body, now=time.time()))
except RaftchaosError as error:
    print(error.message)
"""
PEER_TOKEN = "/var/run/secrets/raftchaos.io/token"
API_SERVER_TOKEN = "/var/run/secrets/kubernetes.io/serviceaccount/token"


def ask(pods: PodCluster, *words: str) -> Json:
    return json.loads(pods.peer(*words, "-o", "json"))


def observer(pods: PodCluster) -> Json:
    return next(node for node in ask(pods, "node", "list")["nodes"] if node["name"] == pods.node_name)


def stop_observer(pods: PodCluster, cleanup: ExitStack) -> None:
    """Keep the observer's pod off the node until the values are reset."""
    cleanup.callback(pods.set_helm_values)
    pods.set_helm_values(nodePods={"nodeSelector": {"no": "node"}})
    wait_until(lambda: not pods.read("-n", "raftchaos-nodes", "pods")["items"], 120, "the observer is gone", 1)


def test_helm_alone_gives_a_quorum_an_operator_and_a_webhook(pods: PodCluster) -> None:
    assert pods.voters() == {"raftchaos-0", "raftchaos-1", "raftchaos-2"}
    assert observer(pods)["status"] == "active"
    for namespace in ("raftchaos", "raftchaos-nodes"):
        assert {secret["type"] for secret in pods.read("-n", namespace, "secrets")["items"]} <= {"helm.sh/release.v1"}
    with pytest.raises(AssertionError, match="admission webhook"):
        apply_partition(pods, "invalid", seconds=-1)
    run_experiment(pods, "installed")


@pytest.mark.parametrize(
    ("workload", "arguments", "refusal"),
    [
        ("raftchaos deployment/raftchaos-operator", f"a observer {PEER_TOKEN}", "lacks the verb join-as-observer"),
        ("raftchaos-nodes daemonset/raftchaos-node", f"a voter {PEER_TOKEN}", "lacks the verb join-as-voter"),
        ("raftchaos-nodes daemonset/raftchaos-node", f"a observer {PEER_TOKEN}", "may join only as"),
        ("raftchaos pod/raftchaos-1", f"raftchaos-1 voter {API_SERVER_TOKEN}", "with the audience raftchaos"),
    ],
    ids=["account", "role", "name", "audience"],
)
def test_a_pod_joins_only_as_what_it_is(pods: PodCluster, workload: str, arguments: str, refusal: str) -> None:
    command = ("python3", "-c", JOIN_PROGRAM, *arguments.split())
    assert refusal in pods.kubectl("exec", "-n", *workload.split(), "--", *command)


def test_a_new_observer_joins_after_all_tokens_and_the_ca_have_ended(pods: PodCluster, cleanup: ExitStack) -> None:
    tokens = ask(pods, "token", "list")
    for token in (*tokens["tokens"], *tokens["joinTokens"]):
        pods.peer("token", "revoke", token["id"])
    (old_ca,) = ask(pods, "ca", "show")["authorities"]
    pods.peer("ca", "rotate")

    def published_authorities() -> str:
        return pods.read("-n", "raftchaos", "configmap/raftchaos-authorities")["data"]["ca.crt"]

    wait_until(lambda: old_ca["certificate"] not in published_authorities(), 120, "the old CA is dropped", 1)

    # The node is replaced by one with the same name. The tokens of its pod end with the pod.
    stop_observer(pods, cleanup)
    remove = ("rm", "-r", "/host/var/lib/raftchaos", "/host/run/raftchaos")
    debug = ("debug", f"node/{pods.node_name}", "--profile=general", f"--image={BUSYBOX_IMAGE}")
    pods.kubectl("-n", "raftchaos-nodes", *debug, "--", *remove)
    pods.kubectl("-n", "raftchaos-nodes", "wait", "pods", "--all", "--for=jsonpath={.status.phase}=Succeeded")
    pods.kubectl("-n", "raftchaos-nodes", "delete", "pods", "--all")

    pods.set_helm_values()
    pods.wait_ready()
    run_experiment(pods, "replaced")
    tokens = ask(pods, "token", "list")
    assert not tokens["tokens"]
    assert not tokens["joinTokens"]


def test_a_node_returns_after_its_removal_and_the_expiry_of_its_certificate(
    pods: PodCluster, cleanup: ExitStack, tmp_path: Path
) -> None:
    voter_pid = container_pid(pods.read("-n", "raftchaos", "pod/raftchaos-0"))
    shutil.copytree(f"/proc/{voter_pid}/root/data/peer/identity", tmp_path / "identity")
    voter_keys = Keystore(tmp_path)
    authority = voter_keys.authority(voter_keys.authorities()[-1])
    descriptor = os.open(f"/proc/{pods.node_peer_pid()}/root/data", os.O_DIRECTORY)  # It outlasts the pod.
    cleanup.callback(os.close, descriptor)
    data_dir = Path(f"/proc/self/fd/{descriptor}/peer")

    stop_observer(pods, cleanup)
    remove_after = ask(pods, "autopilot", "show")["removeAfterSeconds"]
    with ExitStack() as stack:
        pods.peer("autopilot", "set", "--remove-after", "1s")
        stack.callback(pods.peer, "autopilot", "set", "--remove-after", f"{remove_after:.0f}s")
        wait_until(lambda: len(ask(pods, "node", "list")["nodes"]) == 3, 120, "the node is removed", POLL_SECONDS)
    identity = read_identity(data_dir)
    keys = Keystore(data_dir)
    subject = Subject(identity.cluster, PEER, (identity.name,), identity.directory_id)
    request = create_csr(keys.key(), identity.name)
    keys.write_certificate(authority.sign(request, subject, hosts=[], now=time.time() - 3600, seconds=1))

    pods.set_helm_values()
    pods.wait_ready()
    run_experiment(pods, "returned")
    assert read_identity(data_dir).directory_id == identity.directory_id


def test_a_control_plane_node_gets_an_observer_but_a_fault_only_by_name(pods: PodCluster, cleanup: ExitStack) -> None:
    def wait_for_role(role: str | None) -> None:
        def has_role() -> bool:
            node = observer(pods)
            return node["status"] == "active" and node["labels"].get(CONTROL_PLANE_LABEL) == role

        wait_until(has_role, 120, f"the observer has the role {role}", POLL_SECONDS)

    cleanup.callback(wait_for_role, observer(pods)["labels"].get(CONTROL_PLANE_LABEL))
    pods.kubectl("taint", "node", pods.node_name, f"{CONTROL_PLANE}:NoSchedule")
    cleanup.callback(pods.kubectl, "taint", "node", pods.node_name, f"{CONTROL_PLANE}-")
    pods.kubectl("-n", "raftchaos-nodes", "delete", "pods", "--all")
    wait_for_role("dedicated")

    apply_partition(pods, "labelled", seconds=1, targetNodes={"selector": {CONTROL_PLANE_LABEL: "dedicated"}})
    cleanup.callback(pods.kubectl, "delete", "chaos", "labelled")
    pods.kubectl("wait", "chaos/labelled", "--for=jsonpath={.status.phase}=Refused", "--timeout=1m")
    assert "not selected by name" in pods.read("chaos", "labelled")["status"]["message"]
    run_experiment(pods, "named")
