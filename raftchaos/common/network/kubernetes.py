"""A minimal Kubernetes API client that authenticates with the pod's service account.

Every request but a watch goes through `Kubernetes.request`, which pages through lists and never retries. The client is
synchronous and uses only the standard library, so that raftchaos's watchdog process can use it to revert faults.
Asynchronous code calls the client in a thread.
"""

import contextlib
import json
import os
import re
import ssl
from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Final
from urllib.parse import parse_qs, urlencode, urlsplit

from raftchaos._version import VERSION
from raftchaos.common.errors import ApiServerFailed, UsageError
from raftchaos.common.network.blocking_http import BlockingConnection, HttpEndpoint, fetch
from raftchaos.common.network.client_tls import verifying_context

SERVICE_ACCOUNT: Final = Path("/var/run/secrets/kubernetes.io/serviceaccount")
"""The directory with a pod's credentials: `token`, which Kubernetes rotates, and `ca.crt`."""
HTTP_NOT_FOUND: Final = 404
"""The HTTP status for a resource that does not exist."""
JSON_PATCH: Final = "application/json-patch+json"
CONSENT_ANNOTATION: Final = "raftchaos.io/chaos"
"""The annotation that opts a namespace, a pod or a node in to faults. Its value must be `enabled`."""
STATIC_POD_ANNOTATION: Final = "kubernetes.io/config.hash"
"""The annotation that holds the ID by which the node knows a static pod. This ID differs from the pod's UID."""
FIELD_MANAGER: Final = "raftchaos"
"""The name under which Kubernetes records the fields that raftchaos has written, and reports conflicts over them."""

_METHODS_THAT_WRITE_FIELDS: Final = ("POST", "PUT", "PATCH")
_TIMEOUT_SECONDS: Final = 5.0  # The API server usually responds within milliseconds.
_MAX_RESPONSE_BYTES: Final = 32 * 1024 * 1024  # This applies to each page of a list, and to each event of a watch.
_PAGE_SIZE: Final = 500  # As in kubectl.
_COLLECTION_PATH: Final = re.compile(r"/(?:api|apis/[^/]+)/[^/]+(?:/namespaces/[^/]+)?/[^/]+")
"""The path of a list, such as /api/v1/nodes or /apis/apps/v1/namespaces/shop/deployments."""
_WATCH_SECONDS: Final = 30  # A connection that breaks silently is noticed after about this time.

Json = dict[str, Any]


def in_cluster_url() -> str:
    """Return the URL of the API server from the pod's environment. Raises UsageError outside a pod."""
    host = os.environ.get("KUBERNETES_SERVICE_HOST", "")
    port = os.environ.get("KUBERNETES_SERVICE_PORT", "443")
    if not host:
        raise UsageError(
            "cannot find the API server: this is not a Kubernetes pod",
            hint="start `kubectl proxy`, and pass --kubernetes http://127.0.0.1:8001",
        )
    if ":" in host:
        host = f"[{host}]"
    return f"https://{host}:{port}"


def list_pods(server: Kubernetes, namespace: str, labels: Mapping[str, str]) -> list[Json]:
    """Return the pods in a namespace that have all of these labels. Raises ApiServerFailed."""
    return _list_by_labels(server, f"/api/v1/namespaces/{namespace}/pods", labels)


def list_node_names(server: Kubernetes, labels: Mapping[str, str]) -> frozenset[str]:
    """Return the names of the nodes that have all of these labels. Raises ApiServerFailed."""
    return frozenset(node["metadata"]["name"] for node in _list_by_labels(server, "/api/v1/nodes", labels))


def _list_by_labels(server: Kubernetes, path: str, labels: Mapping[str, str]) -> list[Json]:
    resources: list[Json] = server.get(f"{path}?{urlencode({'labelSelector': label_selector(labels)})}")["items"]
    return resources


def label_selector(labels: Mapping[str, str]) -> str:
    """Format labels as a selector, in the syntax of kubectl."""
    return ",".join(f"{key}={value}" for key, value in sorted(labels.items()))


def consent_annotation(resource: Json, default: str = "") -> str:
    """Return the value of a resource's consent annotation. The value `enabled` allows faults."""
    return str((resource["metadata"].get("annotations") or {}).get(CONSENT_ANNOTATION, default))


def is_pod_ready(pod: Json) -> bool:
    """Return whether a pod receives the traffic of its services.

    A pod that is being deleted leaves the endpoints at once, although it keeps the condition `Ready` until it stops or
    its readiness probe fails.
    """
    conditions = pod.get("status", {}).get("conditions", ())
    has_condition = any(condition["type"] == "Ready" and condition["status"] == "True" for condition in conditions)
    return has_condition and "deletionTimestamp" not in pod["metadata"]


def long_running_containers(spec: Json) -> dict[str, Json]:
    """Return the containers that run for the whole life of a pod, by their JSON pointers in the pod.

    The regular containers come first. They are followed by the native sidecars, which are init containers with
    `restartPolicy: Always`.
    """
    containers = {f"/spec/containers/{index}": container for index, container in enumerate(spec["containers"])}
    for index, container in enumerate(spec.get("initContainers", ())):
        if container.get("restartPolicy") == "Always":
            containers[f"/spec/initContainers/{index}"] = container
    return containers


def count_restarts(pod: Json) -> int:
    """Return how often the containers of a pod have restarted, including its sidecars and other init containers."""
    statuses = [*pod["status"].get("containerStatuses", ()), *pod["status"].get("initContainerStatuses", ())]
    return sum(status["restartCount"] for status in statuses)


def controller_of(metadata: Json) -> tuple[str, str] | None:
    """Return the kind and name of the controller that owns and recreates a resource, or None."""
    owners = (owner for owner in metadata.get("ownerReferences", []) if owner.get("controller"))
    return next(((owner["kind"], owner["name"]) for owner in owners), None)


def kubelet_uid(pod: Json) -> str:
    """Return the ID after which the kubelet names a pod's cgroups."""
    metadata = pod["metadata"]
    match controller_of(metadata):
        case ("Node", _):
            return str((metadata.get("annotations") or {}).get(STATIC_POD_ANNOTATION, metadata["uid"]))
        case _:
            return str(metadata["uid"])


def error_from_response(status: int, data: bytes) -> ApiServerFailed:
    """Return the error for a response with a failure status."""
    try:
        failure = json.loads(data)
        message = failure["message"]
        details = failure.get("details") or {}
        resource_name = str(details.get("name", ""))
        causes = tuple(str(cause.get("message", "")) for cause in details.get("causes") or ())
    except ValueError, TypeError, KeyError, AttributeError:
        return ApiServerFailed(f"the API server: HTTP status {status}", status)
    return ApiServerFailed(f"the API server: {message}", status, causes=causes, resource_name=resource_name)


def parse_json_object(data: bytes) -> Json:
    """Parse a response body or one event of a watch. Raises ApiServerFailed unless it is a JSON object."""
    try:
        document = json.loads(data)
    except ValueError:
        document = None
    if not isinstance(document, dict):
        raise ApiServerFailed("the API server: the response is not a JSON object")
    return document


def _with_query(path: str, query: Mapping[str, object]) -> str:
    separator = "&" if "?" in path else "?"
    return f"{path}{separator}{urlencode(query)}"


@dataclass(frozen=True, slots=True)
class Kubernetes:
    """A client for one API server."""

    url: str
    account_dir: Path | None = SERVICE_ACCOUNT
    """The service account's directory. None disables TLS and the token, for use with `kubectl proxy`."""
    timeout: float = _TIMEOUT_SECONDS
    """The time to wait for a response, in seconds."""
    max_response_bytes: int = _MAX_RESPONSE_BYTES

    def get(self, path: str) -> Json:
        """Return a resource or a list of resources. Raises ApiServerFailed."""
        return self.request("GET", path)

    def request(self, method: str, path: str, body: object = None, content_type: str = "application/json") -> Json:
        """Send a request with an optional JSON body, and return the parsed response. Raises ApiServerFailed.

        A list is read in pages, which all show the same moment, and is returned whole. A path with its own `limit` gets
        only one page.
        """
        location = urlsplit(path)
        if method == "GET" and _COLLECTION_PATH.fullmatch(location.path) and "limit" not in parse_qs(location.query):
            return self._read_pages(path)
        if method in _METHODS_THAT_WRITE_FIELDS:
            path = _with_query(path, {"fieldManager": FIELD_MANAGER})
        return self._send(method, path, body, content_type)

    def watch(self, path: str, version: str) -> Iterator[tuple[str, Json]]:
        """Yield the type and the object of each event of a list after a resource version, for about half a minute.

        The types are ADDED, MODIFIED, DELETED and BOOKMARK, whose object has only a newer version.

        Raises:
            ApiServerFailed: The watch failed. The status is 410 if the version is too old.
        """
        query = {"watch": 1, "resourceVersion": version, "allowWatchBookmarks": 1, "timeoutSeconds": _WATCH_SECONDS}
        try:
            for line in self._stream_lines(_with_query(path, query)):
                event = parse_json_object(line)
                if event["type"] == "ERROR":
                    raise error_from_response(event["object"].get("code", 500), json.dumps(event["object"]).encode())
                yield event["type"], event["object"]
        except (OSError, ValueError) as error:
            raise self.connection_error(str(error) or type(error).__name__) from error

    def _stream_lines(self, path: str) -> Iterator[bytes]:
        url = urlsplit(self.url)
        endpoint = HttpEndpoint(url.netloc, self.tls_context())
        with contextlib.closing(BlockingConnection(endpoint, _WATCH_SECONDS + self.timeout)) as connection:
            connection.connect()
            status = connection.send_request("GET", url.path + path, self.headers(), None).status
            if status >= 300:
                raise error_from_response(status, connection.read_body(self.max_response_bytes))
            partial_line = b""
            while chunk := connection.read_chunk():
                *lines, partial_line = (partial_line + chunk).split(b"\n")
                yield from lines
                if len(partial_line) > self.max_response_bytes:
                    raise ApiServerFailed(f"a watch event is larger than {self.max_response_bytes} bytes")

    def _read_pages(self, path: str) -> Json:
        items: list[Json] = []
        query: dict[str, object] = {"limit": _PAGE_SIZE}
        while True:
            page = self._send("GET", _with_query(path, query))
            items += page.get("items") or ()
            query["continue"] = page.get("metadata", {}).get("continue")
            if not query["continue"]:
                return {**page, "items": items}

    def _send(self, method: str, path: str, body: object = None, content_type: str = "application/json") -> Json:
        try:
            url = urlsplit(self.url)
            response = fetch(
                HttpEndpoint(url.netloc, self.tls_context()),
                method,
                url.path + path,
                headers={**self.headers(), "Content-Type": content_type},
                body=None if body is None else json.dumps(body).encode(),
                timeout=self.timeout,
                max_bytes=self.max_response_bytes,
            )
        except (OSError, ValueError) as error:
            raise self.connection_error(str(error) or type(error).__name__) from error
        if response.status >= 300:
            raise error_from_response(response.status, response.body)
        return parse_json_object(response.body)

    def headers(self) -> dict[str, str]:
        """Return the headers that identify this client. Raises OSError.

        The token is read each time, because it rotates hourly.
        """
        headers = {"User-Agent": f"raftchaos/{VERSION}"}
        if self.account_dir is not None:
            headers["Authorization"] = f"Bearer {(self.account_dir / 'token').read_text().strip()}"
        return headers

    def tls_context(self) -> ssl.SSLContext | None:
        """Return the TLS context that verifies the server, or None without a service account. Raises OSError."""
        return None if self.account_dir is None else verifying_context(self.account_dir / "ca.crt")

    def connection_error(self, reason: str) -> ApiServerFailed:
        """Return the error for a request that got no response."""
        return ApiServerFailed(f"the API server at {self.url}: {reason}")
