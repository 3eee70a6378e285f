"""A real Prometheus whose series are functions of time. It has their history, and goes on scraping them."""

from __future__ import annotations

import contextlib
import json
import subprocess
import threading
import time
import urllib.request
from collections.abc import Callable, Iterator, Mapping, Sequence
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any, Self
from urllib.parse import urlencode

from raftchaos.common.subprocesses.ports import free_port
from tests.support.processes.cluster_driver import wait_until
from tests.support.requirements import require_programs
from tests.support.services.real_servers import running_server

DAY = 86_400
SeriesFunction = Callable[[float], float | None]
"""Returns the value at a time in seconds since the epoch, or None if the series has no sample then."""


class PrometheusServer:
    """A context manager that runs the server. The series have no labels but their own."""

    def __init__(
        self,
        folder: Path,
        series: Mapping[str, SeriesFunction],
        *,
        history_seconds: int = 14 * DAY,
        history_step: int = 300,
        scrape_seconds: int = 1,
        counters: Sequence[str] = (),
        targets: Sequence[str] = (),
        jobs: Sequence[Mapping[str, Any]] = (),
        rule_files: Sequence[Path] = (),
    ) -> None:
        """Write the configuration and the history into `folder`.

        Args:
            series: The function of each series, by a name such as `disk_used{mount="/data"}`.
            counters: The names of the metrics that are declared as counters.
            targets: The addresses of peers, which are scraped as the job `raftchaos`.
            jobs: Further entries of `scrape_configs`.
        """
        require_programs("prometheus", "promtool")
        self.series = dict(series)
        """What the next scrape finds. A test may change it."""
        self.port = free_port()
        self.url = f"http://127.0.0.1:{self.port}"
        self._folder = folder / f"prometheus-{self.port}"
        self._folder.mkdir(parents=True)
        self._counters = counters
        self._exporter_port = free_port()
        self._running = contextlib.ExitStack()
        exporter_job = {
            "job_name": "service",
            "static_configs": [{"targets": [f"127.0.0.1:{self._exporter_port}"]}],
            "metric_relabel_configs": [
                {"source_labels": [f"exported_{label}"], "target_label": label} for label in ("job", "instance")
            ]
            + [{"action": "labeldrop", "regex": "exported_(job|instance)"}],
        }
        peer_job = {"job_name": "raftchaos", "static_configs": [{"targets": list(targets)}]}
        config = {
            "global": {"scrape_interval": f"{scrape_seconds}s", "evaluation_interval": f"{scrape_seconds}s"},
            "rule_files": [str(path) for path in rule_files],
            "scrape_configs": [exporter_job, peer_job, *jobs],
        }
        (self._folder / "prometheus.yml").write_text(json.dumps(config))
        if history_seconds:
            self._backfill(history_seconds, history_step)

    def __enter__(self) -> Self:
        self.start()
        return self

    def __exit__(self, *_exception: object) -> None:
        self.stop()

    def start(self) -> None:
        """Start the server, also after `stop`, and wait until it answers. Its first scrape takes five more seconds."""
        options = ["--config.file=prometheus.yml", "--storage.tsdb.path=data", "--storage.tsdb.retention.time=1y"]
        options.append(f"--web.listen-address=127.0.0.1:{self.port}")
        with contextlib.ExitStack() as stack:
            stack.enter_context(serving_metrics(self._exporter_port, self._exposition))
            stack.enter_context(running_server(self._folder, self.port, "prometheus", *options))
            wait_until(lambda: self.query("vector(1)"), 60, "Prometheus answers")
            self._running = stack.pop_all()

    def stop(self) -> None:
        """Stop the server, and keep its data."""
        self._running.close()

    def wait_for_scrapes(self, count: int) -> None:
        """Wait until the series have been scraped this often in all."""
        wait_until(lambda: self.query(f'sum_over_time(up{{job="service"}}[1h]) >= {count}'), 120, "scrapes")

    def query(self, promql: str) -> list[dict[str, Any]]:
        """Return the `result` of an instant query."""
        with urllib.request.urlopen(f"{self.url}/api/v1/query?{urlencode({'query': promql})}", timeout=30) as response:
            result: list[dict[str, Any]] = json.load(response)["data"]["result"]
        return result

    def _backfill(self, seconds: int, step: int) -> None:
        now = int(time.time())
        with (self._folder / "history.txt").open("w") as history:
            for name, function in self.series.items():
                for sample_time in reversed(range(now, now - seconds - 1, -step)):
                    if (value := function(sample_time)) is not None:
                        history.write(f"{name} {value} {sample_time}\n")
            history.write("# EOF\n")
        command = ["promtool", "tsdb", "create-blocks-from", "openmetrics", "-q", "--max-block-duration=1000h"]
        subprocess.run([*command, "history.txt", "data"], cwd=self._folder, check=True, timeout=600)

    def _exposition(self) -> bytes:
        lines = [f"# TYPE {name} counter\n" for name in self._counters]
        for name, function in list(self.series.items()):
            if (value := function(time.time())) is not None:
                lines.append(f"{name} {value}\n")
        return "".join(lines).encode()


@contextlib.contextmanager
def serving_metrics(port: int, exposition: Callable[[], bytes]) -> Iterator[str]:
    """Answer each scrape with the result of `exposition`, and yield the address."""

    class Handler(BaseHTTPRequestHandler):
        def do_GET(self) -> None:
            self.send_response_only(200)
            self.send_header("Content-Type", "text/plain; version=0.0.4")
            with contextlib.suppress(ConnectionError):  # The scrape has timed out.
                self.end_headers()
                self.wfile.write(exposition())

    with ThreadingHTTPServer(("127.0.0.1", port), Handler) as server:
        thread = threading.Thread(target=server.serve_forever)
        thread.start()
        try:
            yield f"127.0.0.1:{port}"
        finally:
            server.shutdown()
            thread.join()
