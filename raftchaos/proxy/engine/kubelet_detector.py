"""Distinguishes the kubelet's health probes from the clients of a pod by the first bytes of a connection.

The source address cannot distinguish them, because clients that connect through a Kubernetes NodePort appear to have
the same address as the kubelet. The first bytes are sufficient, because the kubelet opens a new connection for each
probe and immediately sends its request in one piece.

The probes are exempt because failing them takes the pod out of service, which is a different fault.
"""

from collections.abc import Sequence
from typing import Final
from urllib.parse import unquote_to_bytes

from raftchaos.proxy.spec.kubelet_probes import GRPC_HEALTH_PATH, KubeletProbe
from raftchaos.proxy.wire import http2 as http2_codec
from raftchaos.proxy.wire.http1 import HEAD_END, HttpParseError, parse_request

SILENCE_TIMEOUT_SECONDS: Final = 1.0
"""A connection that stays silent for this long is not a probe, because the kubelet sends its request at once."""


class KubeletDetector:
    """Inspects the first bytes of one connection until it is clear whether they are a kubelet probe."""

    __slots__ = ("_http2_stream", "_probes", "_service_speaks_http2")

    def __init__(self, probes: Sequence[KubeletProbe]) -> None:
        self._probes = [(unquote_to_bytes(probe.path), probe.agent.encode()) for probe in probes if probe.path]
        self._http2_stream: http2_codec.DirectionState | None = None  # This is set if the client speaks HTTP/2.
        self._service_speaks_http2 = False

    def is_kubelet(self, data: bytes) -> bool | None:
        """Inspect more data from the client, and return whether the client is the kubelet, or None if undecided."""
        if self._http2_stream is None and http2_codec.PREFACE.startswith(data[: len(http2_codec.PREFACE)]):
            self._http2_stream = http2_codec.DirectionState(http2_codec.PREFACE)
        if self._http2_stream is not None:
            return self._is_grpc_probe(self._http2_stream, data)
        head_end = HEAD_END.search(data)
        if head_end is None:
            return False
        try:
            head = parse_request(data[: head_end.end()])
        except HttpParseError:
            return False
        user_agents = [value for name, value in head.headers if name.lower() == b"user-agent"]
        return self._matches_probe(head.target, *user_agents)

    def is_ruled_out_by_service(self, data: bytes) -> bool:
        """Inspect data that the service sends before the first request, and return whether it rules out a probe.

        During a probe, only an HTTP/2 server sends such data: its settings, and then any number of other frames that
        concern the connection, such as the acknowledgement of the client's settings.
        """
        if not self._service_speaks_http2:
            self._service_speaks_http2 = http2_codec.may_be_server_preface(data)
        return not self._service_speaks_http2

    def _is_grpc_probe(self, stream: http2_codec.DirectionState, data: bytes) -> bool | None:
        if GRPC_HEALTH_PATH.encode() not in dict(self._probes):
            return False
        try:
            for frame in stream.reader.feed(data):
                if frame.kind == http2_codec.HEADERS:
                    fields = dict(stream.decoder.decode(frame.payload))
                    return self._matches_probe(fields.get(b":path", b""), fields.get(b"user-agent", b""))
        except http2_codec.Http2ParseError:
            return False
        return None

    def _matches_probe(self, target: bytes, user_agent: bytes = b"", *_: bytes) -> bool:
        """Return whether a request has the path and user agent of a probe.

        If the request has several User-Agent headers, only the first is compared. The others go into `*_`.
        """
        return any(
            path == unquote_to_bytes(target) and user_agent.startswith(agent_prefix)
            for path, agent_prefix in self._probes
        )
