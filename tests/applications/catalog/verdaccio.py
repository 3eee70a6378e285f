"""Verdaccio, a private npm registry on Node.js. It keeps its packages in S3, and streams them to its clients."""

import base64
import functools
import json

from tests.applications import faults
from tests.applications.application import BASIC_AUTHORIZATION, PASSWORD_SECRET, Application, Deployment
from tests.applications.client import PASSWORD, USER, Client, Page
from tests.applications.dependencies import BUCKET, S3, S3_ENVIRONMENT
from tests.applications.experiments import Check, Json, experiments
from tests.applications.installation import install_from_npm
from tests.support.requirements import find_program

_ACCOUNT = f"/-/user/org.couchdb.user:{USER}"
_TARBALL = "/greeting/-/greeting-1.0.0.tgz"
_LAST_LINE = "end of the package"


def _start(deployment: Deployment) -> None:
    store = {"bucket": BUCKET, "endpoint": f"http://127.0.0.1:{deployment.proxy_ports[S3]}", "s3ForcePathStyle": True}
    configuration = {
        "listen": f"127.0.0.1:{deployment.port}",
        "storage": "storage",
        "store": {"aws-s3-storage": store},
        "auth": {"htpasswd": {"file": "htpasswd"}},
        "security": {"api": {"jwt": {"sign": {"expiresIn": "1d"}}}},
        "packages": {"**": {"access": "$authenticated", "publish": "$authenticated"}},
        "uplinks": {},
    }
    (deployment.processes.folder / "verdaccio.yaml").write_text(json.dumps(configuration))
    deployment.add_secret("basic", BASIC_AUTHORIZATION)
    verdaccio = [find_program("node"), deployment.installation / "verdaccio" / "bin" / "verdaccio"]
    deployment.processes.start("verdaccio", [*verdaccio, "--config", "verdaccio.yaml"], S3_ENVIRONMENT)


def _prepare(client: Client) -> None:
    account = client.send("PUT", _ACCOUNT, {"name": USER, "password": PASSWORD})
    client.headers["Authorization"] = f"Bearer {account.json()['token']}"
    client.send("PUT", "/greeting", _package("greeting", b"contents\n" * 10_000 + _LAST_LINE.encode()))


def _package(name: str, tarball: bytes) -> Json:
    file_name = f"{name}-1.0.0.tgz"
    version = {"name": name, "version": "1.0.0", "dist": {"tarball": f"http://127.0.0.1/{name}/-/{file_name}"}}
    return {
        "name": name,
        "dist-tags": {"latest": "1.0.0"},
        "versions": {"1.0.0": version},
        "_attachments": {file_name: {"data": base64.b64encode(tarball).decode(), "length": len(tarball)}},
    }


APPLICATION = Application(
    name="verdaccio",
    dependencies=(S3,),
    install=functools.partial(install_from_npm, "verdaccio"),
    start=_start,
    prepare=_prepare,
    session={
        "headers": {"Authorization": "Bearer ${token}"},
        "login": [
            {
                "path": _ACCOUNT,
                "method": "PUT",
                "headers": {"Authorization": {"valueFrom": "basic"}},
                "body": {"name": USER, "password": PASSWORD_SECRET},
                "capture": {"token": {"jsonPath": "$.token"}},
            }
        ],
    },
    pages={
        "manifest": Page("/greeting", "greeting-1.0.0.tgz"),
        "tarball": Page(_TARBALL, _LAST_LINE),
        "whoami": Page("/-/whoami", USER),
    },
    scanned_write={"path": "/package-${unique}", "method": "PUT", "body": _package("package-${unique}", b"contents")},
    experiments=[
        *experiments(S3, [faults.SLOW, faults.DOWN, faults.HANGS, faults.S3_UNAVAILABLE], "manifest"),
        *experiments(S3, [faults.SLOWER, faults.VERY_SLOW], "tarball"),
        *experiments(S3, [faults.S3_FORBIDDEN], "manifest", check=Check.LOAD),
        *experiments(S3, [faults.SLOW], "manifest", "tarball", check=Check.SEQUENCE),
        *experiments(S3, [faults.FLAPPING], "manifest", check=Check.RECOVERY),
        *experiments(S3, [faults.DOWN], "whoami"),
    ],
)
