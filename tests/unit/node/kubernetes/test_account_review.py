"""Tests of how pods authenticate with their service accounts, against a peer's real TLS and a model of Kubernetes."""

import asyncio
import time
from types import SimpleNamespace

import pytest

from raftchaos.client.api_client import Client
from raftchaos.client.endpoints import Credentials
from raftchaos.client.messages.cluster import JoinBody
from raftchaos.common.errors import (
    ApiServerFailed,
    Busy,
    Forbidden,
    Refused,
    Unauthenticated,
    Unreachable,
    UsageError,
)
from raftchaos.common.identity.certificates import CertificateAuthority, certificate_to_pem
from raftchaos.common.identity.service_accounts import PodAccount
from raftchaos.node.config import peer_settings
from raftchaos.node.joining import pod_join
from raftchaos.node.joining.join import join_with_account
from raftchaos.node.kubernetes.account_review import REVIEW_VALID_SECONDS, AccountReviewer
from raftchaos.operator.peer_login import RENEWAL_SECONDS, ServiceAccountLogin
from tests.support.api.secured_peer import bearer_header, secured_peer

VOTER = "system:serviceaccount:raftchaos:raftchaos"
OPERATOR = "system:serviceaccount:raftchaos:raftchaos-operator"
OBSERVER = "system:serviceaccount:raftchaos-nodes:raftchaos-node"


class FakeKubernetes:
    """The reviews, the pods and the ConfigMap of an API server. Every pod runs on the node `worker.example`."""

    def __init__(self):
        self.verbs = {VOTER: "join-as-voter", OPERATOR: "operate", OBSERVER: "join-as-observer"}
        self.tokens = {}
        self.config_map = None
        self.reviewed_tokens = []
        self.is_down = False

    def issue(self, username, *, pod="pod-1", audience="raftchaos"):
        extra = {f"authentication.kubernetes.io/pod-{key}": [pod] for key in ("name", "uid")} if pod else {}
        token = f"token-{len(self.tokens)}"
        user = {"username": username, "extra": extra}
        self.tokens[token] = {"authenticated": True, "user": user, "audiences": [audience] if audience else None}
        return token

    def get(self, path):
        return self.request("GET", path)

    def request(self, method, path, body=None, content_type=None):
        if self.is_down:
            raise ApiServerFailed("no response in time")
        if path.endswith("/tokenreviews"):
            self.reviewed_tokens.append(body["spec"]["token"])
            return {"status": self.tokens.get(body["spec"]["token"], {"user": {}, "error": "invalid"})}
        if path.endswith("/subjectaccessreviews"):
            spec = body["spec"]
            return {"status": {"allowed": self.verbs.get(spec["user"]) == spec["resourceAttributes"]["verb"]}}
        if "/pods?" in path:
            return {"items": [{"metadata": {"uid": "pod-1"}, "spec": {"nodeName": "worker.example"}}]}
        if method == "PATCH":
            self.config_map = body
        if self.config_map is None:
            raise ApiServerFailed("not found", 404)
        return self.config_map


@pytest.fixture
def kubernetes():
    return FakeKubernetes()


@pytest.fixture
def clock():
    clock = SimpleNamespace(now=0.0)
    clock.boot = lambda: clock.now
    return clock


@pytest.fixture
def account(kubernetes, tmp_path):
    return PodAccount(kubernetes, tmp_path / "token")


@pytest.fixture
async def voter(kubernetes, account, clock, tmp_path):
    async with secured_peer(tmp_path) as secured:
        secured.peer.service_accounts = AccountReviewer(kubernetes, clock)
        account.publish_authorities(secured.authorities.decode())
        yield secured


async def join(voter, account, token, name, *, observer):
    account.token_file.write_text(token)
    body = JoinBody(name, "0" * 32, "127.0.0.1:1", "127.0.0.1:2", observer=observer)
    return await join_with_account(voter.address, account, body, now=time.time())


@pytest.mark.parametrize(("username", "name"), [(VOTER, "pod-1"), (OBSERVER, "worker-example")])
async def test_a_voter_joins_as_its_pod_and_an_observer_as_its_node(voter, account, kubernetes, username, name):
    answer = await join(voter, account, kubernetes.issue(username), name, observer=username == OBSERVER)
    assert name in answer.members


@pytest.mark.parametrize(
    ("username", "claims", "name", "observer", "error"),
    [
        pytest.param(OPERATOR, {}, "worker-example", True, Forbidden, id="account"),
        pytest.param(OBSERVER.replace("-nodes", "-shop"), {}, "worker-example", True, Forbidden, id="namespace"),
        pytest.param(OBSERVER, {}, "pod-1", False, Forbidden, id="observer as voter"),
        pytest.param(OBSERVER, {}, "other-worker", True, Forbidden, id="other node"),
        pytest.param(VOTER, {}, "pod-2", False, Forbidden, id="other pod"),
        pytest.param(VOTER, {"audience": "kubernetes"}, "pod-1", False, Unauthenticated, id="audience"),
        pytest.param(VOTER, {"audience": None}, "pod-1", False, Unauthenticated, id="no audience"),
        pytest.param(VOTER, {"pod": None}, "pod-1", False, Unauthenticated, id="no pod"),
        pytest.param(OBSERVER, {"pod": "gone"}, "worker-example", True, Unauthenticated, id="deleted pod"),
        pytest.param("alice", {}, "pod-1", False, Unauthenticated, id="user"),
    ],
)
async def test_any_other_join_is_refused(voter, account, kubernetes, username, claims, name, observer, error):
    with pytest.raises(error):
        await join(voter, account, kubernetes.issue(username, **claims), name, observer=observer)
    assert name not in voter.peer.state.nodes


async def test_the_token_goes_only_to_the_published_cluster(voter, account, kubernetes):
    account.publish_authorities(certificate_to_pem(CertificateAuthority.create("f" * 32).certificate).decode())
    with pytest.raises(Unreachable):
        await join(voter, account, kubernetes.issue(VOTER), "pod-1", observer=False)
    assert not kubernetes.reviewed_tokens


async def test_a_peer_without_the_option_accepts_no_service_account(voter, account, kubernetes):
    voter.peer.service_accounts = None
    with pytest.raises(Refused, match="does not admit pods"):
        await join(voter, account, kubernetes.issue(VOTER), "pod-1", observer=False)
    status, _ = await voter.ask("GET", "/api/v1/tasks", headers=bearer_header(kubernetes.issue(OPERATOR)))
    assert status == 401


async def test_only_the_operator_calls_the_api_and_not_as_an_admin(voter, kubernetes):
    async def status_of(token, path="/api/v1/tasks"):
        status, _ = await voter.ask("GET", path, headers=bearer_header(token))
        return status

    assert await status_of(kubernetes.issue(OPERATOR)) == 200
    assert await status_of(kubernetes.issue(OPERATOR), "/api/v1/tokens") == 403
    assert await status_of(kubernetes.issue(OBSERVER)) == 403
    assert await status_of(kubernetes.issue(OPERATOR, audience="kubernetes")) == 401
    assert await status_of("unknown") == 401
    api_token = voter.token("viewer")
    assert await status_of(api_token) == 200
    assert api_token not in kubernetes.reviewed_tokens


async def test_a_review_is_reused_only_for_a_while(kubernetes, clock):
    reviewer = AccountReviewer(kubernetes, clock)
    token = kubernetes.issue(OPERATOR)
    caller = await reviewer.authenticate_operator(token, "")
    assert not caller.token  # So nothing that it saves can expire.
    del kubernetes.verbs[OPERATOR]
    assert await reviewer.authenticate_operator(token, "") == caller
    clock.now += REVIEW_VALID_SECONDS
    with pytest.raises(Forbidden):
        await reviewer.authenticate_operator(token, "")
    kubernetes.is_down = True
    with pytest.raises(Busy):
        await reviewer.authenticate_operator(token, "")


async def test_the_operator_follows_its_token_and_the_ca(voter, account, kubernetes, clock):
    login = ServiceAccountLogin(account, clock)
    account.token_file.write_text(kubernetes.issue(OPERATOR))
    account.publish_authorities(certificate_to_pem(CertificateAuthority.create("f" * 32).certificate).decode())
    async with Client([voter.address], credentials=Credentials(source=login.credentials)) as client:
        with pytest.raises(Unreachable):
            await client.session()
        account.publish_authorities(voter.authorities.decode())
        clock.now += RENEWAL_SECONDS
        assert (await client.session()).name == "raftchaos/raftchaos-operator"

        kubernetes.tokens[account.read_token()]["authenticated"] = False
        account.token_file.write_text(kubernetes.issue(OPERATOR))
        clock.now += REVIEW_VALID_SECONDS
        assert (await client.session()).role == "operator"


# ---- Founding


def pod_settings(tmp_path, name, join="127.0.0.1:1", **flags):
    return peer_settings({"name": name, "data-dir": tmp_path, "join": join, "kubernetes-auth": True, **flags})


async def joined():
    return "joined"


async def test_only_the_first_pod_founds_and_only_once(account, tmp_path):
    first_pod = pod_settings(tmp_path, "raftchaos-0")
    assert await pod_join.join_unless_founder(first_pod, account, joined) is None
    for other in (pod_settings(tmp_path, "raftchaos-10"), pod_settings(tmp_path, "worker-0", observer=True)):
        assert await pod_join.join_unless_founder(other, account, joined) == "joined"
    account.publish_authorities("a CA")
    assert await pod_join.join_unless_founder(first_pod, account, joined) == "joined"


async def test_the_first_pod_does_not_found_beside_a_running_voter(voter, account, kubernetes, tmp_path):
    kubernetes.config_map = None
    settings = pod_settings(tmp_path, "raftchaos-0", voter.address)
    assert await pod_join.join_unless_founder(settings, account, joined) == "joined"


@pytest.mark.usefixtures("virtual_clock")
@pytest.mark.parametrize("is_api_server_down", [True, False])
async def test_the_first_pod_waits_rather_than_guess(account, kubernetes, tmp_path, is_api_server_down):
    async def find_nobody():
        raise Unreachable("no voter answers")

    account.publish_authorities("a CA")
    kubernetes.is_down = is_api_server_down
    with pytest.raises(TimeoutError):
        await asyncio.wait_for(pod_join.join_unless_founder(pod_settings(tmp_path, "a-0"), account, find_nobody), 100)


@pytest.mark.parametrize("flags", [{"join": ""}, {"insecure": True}])
def test_the_option_needs_a_service_and_the_own_ca(tmp_path, flags):
    with pytest.raises(UsageError, match="--kubernetes-auth"):
        pod_settings(tmp_path, "raftchaos-0", **flags)
