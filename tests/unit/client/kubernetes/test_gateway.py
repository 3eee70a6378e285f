"""Tests of how a gateway keeps its login and its forwards, with a model of kubectl."""

import ssl
import time
from dataclasses import dataclass, field

import pytest

from raftchaos.client.endpoints import NotSentError
from raftchaos.client.kubernetes import gateway as gateway_module
from raftchaos.client.kubernetes.gateway import KubernetesGateway
from raftchaos.common.errors import Unauthenticated
from raftchaos.common.identity.certificates import CertificateAuthority, certificate_to_pem
from raftchaos.common.identity.kubernetes_login import LOGIN_SECONDS, signing_request_name

FIRST_CA, ROTATED_CA, OTHER_CLUSTERS_CA = (
    certificate_to_pem(CertificateAuthority.create(cluster).certificate).decode() for cluster in ("one", "one", "two")
)


@dataclass
class KubectlModel:
    context: str = "staging"
    namespace: str = "shop"
    user: str = "ann"
    authorities: str = FIRST_CA
    readiness: tuple[bool, ...] = (True,)
    signing_requests: list[str] = field(default_factory=list)

    def run(self, *arguments, body=None, may_prompt=False):
        if "whoami" in arguments:
            return {"status": {"userInfo": {"username": self.user}}}
        if "create" in arguments:
            self.signing_requests.append(body["metadata"]["name"])
            return body
        pods = [
            {
                "kind": "Pod",
                "metadata": {"name": f"raftchaos-{number}"},
                "status": {"conditions": [{"type": "Ready", "status": str(is_ready)}]},
            }
            for number, is_ready in enumerate(self.readiness)
        ]
        return {"items": [{"kind": "ConfigMap", "data": {"ca.crt": self.authorities}}, *pods]}


@pytest.fixture(autouse=True)
def forwards(monkeypatch):
    started = []

    class Forward:
        def __init__(self, kubectl, namespace, pod, port):
            started.append(self)
            self.local_address = f"127.0.0.1:{len(started)}"
            self.has_ended = False

        def wait(self):
            return self.local_address

        def close(self):
            self.has_ended = True

    monkeypatch.setattr(gateway_module, "PortForward", Forward)
    return started


def login_of(gateway):
    secret = gateway.open(gateway.addresses[0]).headers["Authorization"].removeprefix("Bearer ")
    return signing_request_name(secret)


def test_ready_voters_come_first_and_no_other_address_is_forwarded():
    gateway = KubernetesGateway(KubectlModel(readiness=(False, True, True)), None)
    assert [address.partition(".")[0] for address in gateway.addresses] == ["raftchaos-1", "raftchaos-2", "raftchaos-0"]
    with pytest.raises(NotSentError, match="is not a voter"):
        gateway.open("10.0.0.1:7480")


def test_commands_share_a_login_only_as_the_same_user_of_the_same_peers(tmp_path):
    first = login_of(KubernetesGateway(KubectlModel(), tmp_path))
    assert login_of(KubernetesGateway(KubectlModel(), tmp_path)) == first
    assert login_of(KubernetesGateway(KubectlModel(user="bob"), tmp_path)) != first
    assert login_of(KubernetesGateway(KubectlModel(authorities=OTHER_CLUSTERS_CA), tmp_path)) != first


@pytest.mark.parametrize("damage", [lambda file: file.write_text("{"), lambda file: file.chmod(0o644)])
def test_a_damaged_or_exposed_login_is_replaced(tmp_path, damage):
    first = login_of(KubernetesGateway(KubectlModel(), tmp_path))
    [file] = tmp_path.iterdir()
    damage(file)
    assert login_of(KubernetesGateway(KubectlModel(), tmp_path)) != first


def test_a_long_command_logs_in_again_before_its_login_expires(monkeypatch):
    kubectl = KubectlModel()
    gateway = KubernetesGateway(kubectl, None)
    later = time.time() + LOGIN_SECONDS - 60
    monkeypatch.setattr(time, "time", lambda: later)
    assert login_of(gateway) == login_of(gateway) == kubectl.signing_requests[1]


def test_requests_that_fail_together_cause_one_repair_of_the_part_that_has_failed(forwards):
    kubectl = KubectlModel()
    gateway = KubernetesGateway(kubectl, None)
    [address] = gateway.addresses
    passage = gateway.open(address)
    untrusted = NotSentError("the certificate is not trusted")
    untrusted.__cause__ = ssl.SSLCertVerificationError()
    kubectl.authorities = ROTATED_CA
    progress = []
    for error in (Unauthenticated("no such login"), untrusted, NotSentError("connection reset")):
        for _ in range(2):
            gateway.repair(address, passage, error)
            repaired = gateway.open(address)
        progress.append((len(kubectl.signing_requests), repaired.authorities, len(forwards)))
    assert progress == [(2, FIRST_CA, 1), (2, ROTATED_CA, 1), (2, ROTATED_CA, 2)]


def test_a_command_does_not_follow_the_name_of_its_context_to_another_cluster():
    kubectl = KubectlModel()
    gateway = KubernetesGateway(kubectl, None)
    [address] = gateway.addresses
    untrusted = NotSentError("the certificate is not trusted")
    untrusted.__cause__ = ssl.SSLCertVerificationError()
    kubectl.authorities = OTHER_CLUSTERS_CA
    gateway.repair(address, gateway.open(address), untrusted)
    for _ in range(2):
        with pytest.raises(NotSentError, match="now leads to another cluster"):
            gateway.open(address)
    kubectl.authorities = FIRST_CA
    assert gateway.open(address).authorities == FIRST_CA
