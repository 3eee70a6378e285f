"""Kubeconfig files for the users of a test cluster."""

import json
from pathlib import Path

from tests.support.real_kubernetes.kubectl import Json


def write_kubeconfig(file: Path, cluster: Json, user: Json, namespace: str = "default") -> Path:
    """Write a kubeconfig whose current context `test` has this cluster and these credentials, and return its path."""
    kubeconfig = {
        "apiVersion": "v1",
        "kind": "Config",
        "clusters": [{"name": "test", "cluster": cluster}],
        "users": [{"name": "test", "user": user}],
        "contexts": [{"name": "test", "context": {"cluster": "test", "user": "test", "namespace": namespace}}],
        "current-context": "test",
    }
    file.write_text(json.dumps(kubeconfig))
    return file


def plug_in_user(token: str) -> Json:
    """Return the credentials of a user whose exec plug-in prints a token."""
    version = "client.authentication.k8s.io/v1"
    credential = json.dumps({"apiVersion": version, "kind": "ExecCredential", "status": {"token": token}})
    return {"exec": {"apiVersion": version, "command": "echo", "args": [credential], "interactiveMode": "Never"}}
