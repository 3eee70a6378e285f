"""Tests of the login with each kind of kubeconfig, against a real API server with the roles that are shipped."""

import asyncio
import base64
import os
import shutil
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest

from raftchaos.client.kubernetes.gateway import KubernetesGateway
from raftchaos.client.kubernetes.kubectl import Kubectl
from raftchaos.client.kubernetes.login import create_login
from raftchaos.common.errors import Forbidden, NotFound, Unauthenticated
from raftchaos.common.identity.certificates import create_csr, new_key
from raftchaos.common.identity.kubernetes_login import (
    SIGNER_NAME,
    SIGNING_REQUESTS_PATH,
    new_login_secret,
    signing_request_name,
)
from raftchaos.common.identity.roles import Role
from raftchaos.common.network.kubernetes import Json, Kubernetes
from raftchaos.common.system.clock import SystemClock
from raftchaos.node.kubernetes.user_review import UserReviewer
from tests.support.processes.cluster_driver import wait_until
from tests.support.real_kubernetes.api_server import KubernetesApi
from tests.support.real_kubernetes.control_plane import missing_program_requirement, program
from tests.support.real_kubernetes.kubeconfigs import plug_in_user, write_kubeconfig
from tests.support.requirements import require

pytestmark = [pytest.mark.release, pytest.mark.timeout(300, func_only=True)]

ROBOT = "system:serviceaccount:shop:robot"


class ApiWithUsers(KubernetesApi):
    """An API server that also accepts the client certificate of ann, who is among the developers."""

    def __init__(self, root: Path) -> None:
        super().__init__(root)
        self.certificate = root / "ann.crt"
        self.key = root / "ann.key"
        options = [
            "-x509",
            "-newkey",
            "ec",
            "-pkeyopt",
            "ec_paramgen_curve:P-256",
            "-nodes",
            "-subj",
            "/O=developers/CN=ann",
        ]
        subprocess.run(["openssl", "req", *options, "-keyout", self.key, "-out", self.certificate], check=True)

    def _start_api_server(self) -> None:
        self._run([*self._control_plane.api_server_command(), f"--client-ca-file={self.certificate}"])
        wait_until(lambda: self.get("/readyz"), 180, "the API server is ready", 0.5)

    def kubectl(self, line: str) -> str:
        """Run kubectl as the administrator."""
        command = [program("kubectl"), f"--kubeconfig={self.admin}", *line.split()]
        return subprocess.run(command, check=True, capture_output=True, text=True).stdout.strip()


@pytest.fixture(scope="module")
def api(tmp_path_factory: pytest.TempPathFactory) -> Iterator[ApiWithUsers]:
    require(not missing_program_requirement(), missing_program_requirement())
    api = ApiWithUsers(tmp_path_factory.mktemp("login"))
    try:
        api.start()
        api.kubectl("create namespace shop")
        api.kubectl("-n shop create serviceaccount robot")
        api.kubectl("-n shop create serviceaccount stranger")
        subjects = f"--group=developers --user={ROBOT}"
        api.kubectl(f"-n shop create rolebinding raftchaos --clusterrole=raftchaos-edit {subjects}")
        api.kubectl(f"create clusterrolebinding raftchaos-login --clusterrole=raftchaos-login {subjects}")
        yield api
    finally:
        api.end()


@pytest.fixture
def reviewer(api: ApiWithUsers, tmp_path: Path) -> UserReviewer:
    """Provide what a voter uses, with the rights of a voter."""
    shutil.copy(api.account / "ca.crt", tmp_path)
    (tmp_path / "token").write_text(api.kubectl("-n raftchaos create token raftchaos"))
    return UserReviewer(Kubernetes(api.url, tmp_path, timeout=30), SystemClock())


@pytest.fixture(autouse=True)
def real_kubectl(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    monkeypatch.setenv("PATH", str(Path(program("kubectl")).parent), prepend=os.pathsep)
    monkeypatch.setenv("KUBECONFIG", str(tmp_path / "kubeconfig"))


def context_of(api: ApiWithUsers, user: Json) -> Kubectl:
    cluster = {"server": api.url, "certificate-authority": str(api.account / "ca.crt")}
    write_kubeconfig(Path(os.environ["KUBECONFIG"]), cluster, user, "shop")
    return Kubectl.of_current_context()


@pytest.mark.parametrize("kind", ["certificate", "token", "plug-in"])
def test_each_kind_of_credentials_logs_in(api: ApiWithUsers, reviewer: UserReviewer, kind: str) -> None:
    token = api.kubectl("-n shop create token robot")
    name, credentials = {
        "certificate": ("ann", {"client-certificate": str(api.certificate), "client-key": str(api.key)}),
        "token": (ROBOT, {"token": token}),
        "plug-in": (ROBOT, plug_in_user(token)),
    }[kind]
    kubectl = context_of(api, credentials)
    secret = create_login(kubectl).secret

    async def review() -> tuple[str, list[Role | None]]:
        user = await reviewer.identify(secret)
        return user.user, [await reviewer.role_of(user, namespace) for namespace in ("shop", "default", None)]

    assert kubectl == Kubectl("test", "shop")
    assert asyncio.run(review()) == (name, [Role.OPERATOR, None, None])


def test_the_clusters_admin_is_an_admin(api: ApiWithUsers, reviewer: UserReviewer) -> None:
    shutil.copy(api.admin, os.environ["KUBECONFIG"])
    secret = create_login(Kubectl.of_current_context()).secret

    async def review() -> Role | None:
        return await reviewer.role_of(await reviewer.identify(secret), None)

    assert asyncio.run(review()) is Role.ADMIN


def test_a_login_has_its_creators_identity_whatever_it_says(api: ApiWithUsers, reviewer: UserReviewer) -> None:
    secret = new_login_secret()
    spec = {
        "signerName": SIGNER_NAME,
        "usages": ["digital signature"],
        "request": base64.b64encode(create_csr(new_key(), "admin")).decode(),
        "username": "admin",
        "groups": ["system:masters"],
    }
    kind = {"apiVersion": "certificates.k8s.io/v1", "kind": "CertificateSigningRequest"}
    body = {**kind, "metadata": {"name": signing_request_name(secret)}, "spec": spec}
    kubectl = context_of(api, {"token": api.kubectl("-n shop create token robot")})
    kubectl.run("create", f"--raw={SIGNING_REQUESTS_PATH}", "--filename=-", body=body)

    async def review() -> None:
        user = await reviewer.identify(secret)
        assert (user.user, "system:masters" in user.groups) == (ROBOT, False)
        with pytest.raises(Unauthenticated):
            await reviewer.identify(new_login_secret())

    asyncio.run(review())


def test_an_error_says_what_is_missing(api: ApiWithUsers) -> None:
    with pytest.raises(Forbidden, match="stranger") as refusal:
        KubernetesGateway(context_of(api, {"token": api.kubectl("-n shop create token stranger")}), None)
    assert "--clusterrole=raftchaos-login" in str(refusal.value.hint)
    with pytest.raises(NotFound, match="has no pod of raftchaos"):
        KubernetesGateway(context_of(api, {"token": api.kubectl("-n shop create token robot")}), None)
