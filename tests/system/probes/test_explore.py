"""A search for weak spots with a real peer: a shop that needs its stock, and does without its mail."""

from __future__ import annotations

import contextlib
import http.client
import threading
from collections.abc import Callable, Iterator
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

from raftchaos.subprocesses.launch import free_port
from tests.system.harness import Cluster, wait_until


@contextlib.contextmanager
def serving(status_for: Callable[[str], int]) -> Iterator[int]:
    """A service that answers with the status for the baggage of a request; its port."""

    class Handler(BaseHTTPRequestHandler):
        def do_GET(self) -> None:
            self.send_response(status_for(self.headers.get("baggage", "")))
            self.send_header("Content-Length", "0")
            self.end_headers()

        def log_message(self, *_: object) -> None:
            return

    class Server(ThreadingHTTPServer):
        request_queue_size = 256

    with Server(("127.0.0.1", 0), Handler) as server:
        thread = threading.Thread(target=server.serve_forever, args=(0.05,))
        thread.start()
        try:
            yield server.server_port
        finally:
            server.shutdown()
            thread.join()


def ask(port: int, baggage: str) -> int:
    with contextlib.closing(http.client.HTTPConnection("127.0.0.1", port, timeout=30)) as connection:
        connection.request("GET", "/", headers={"baggage": baggage} if baggage else {})
        return connection.getresponse().status


def test_it_finds_what_the_shop_needs_and_knows_it_after_a_restart(cluster: Cluster) -> None:
    ports = {name: free_port() for name in ("shop", "stock", "mail")}

    def checkout(baggage: str) -> int:
        ask(ports["mail"], baggage)
        return ask(ports["stock"], baggage)

    with serving(lambda _: 200) as behind, serving(checkout) as shop:
        proxies = [
            {"name": name, "listen": f"127.0.0.1:{port}", "upstream": f"127.0.0.1:{shop if name == 'shop' else behind}"}
            for name, port in ports.items()
        ]
        peer = cluster.start(1, lambda _: proxies)["node-1"]
        load = {"name": "shoppers", "url": f"http://127.0.0.1:{ports['shop']}/", "requestsPerSecond": 20}
        expect = {"errorShareBelow": 0.01}
        spec = {
            "load": [{**load, "timeoutSeconds": 30}],
            "steadyState": [
                {"name": "served", "type": "traffic", "parameters": {"load": "shoppers"}, "expect": expect},
                {"name": "answers", "type": "http", "parameters": {"url": load["url"]}, "timeoutSeconds": 20},
            ],
            "explore": {
                "entry": "shop",
                "proxies": ["stock", "mail"],
                "faults": [{"name": "down", "type": "http_error"}],
            },
            "safety": {"deadlineSeconds": 200},
        }
        head = {"apiVersion": "raftchaos.io/v1", "kind": "ChaosOrchestration", "metadata": {"name": "weak-spots"}}
        task = cluster.submit({**head, "spec": spec})
        ended = cluster.wait_task(task, 400)
    assert (ended["status"], ended["verdict"]) == ("completed", "failed"), ended
    assert ended["reason"].startswith("1 weak spot in ")
    assert ": stock down; " in ended["reason"]
    assert [cell[:2] for cell in ended["findings"]["cells"] if cell[0] == [1]] == [[[1], "held"]]
    assert "memory" not in ended["findings"]
    assert {probe["name"]: probe["bad"] for probe in ended["service"]["probes"]}["answers"] == 0
    assert "recordFindings" not in str(peer.get("/api/v1/audit"))

    peer.stop()
    wait_until(peer.start().ready, 60, "the peer is ready again")
    assert peer.get(f"/api/v1/tasks/{task}")["findings"] == ended["findings"]
    assert peer.get(f"/api/v1/tasks/{task}/report", timeout=60)["task"]["findings"] == ended["findings"]
