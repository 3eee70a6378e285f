"""A real Prometheus that scrapes the peers of a test, with the configuration that `dashboards export` writes."""

import json
import subprocess
import urllib.error
import urllib.parse
import urllib.request
from pathlib import Path
from typing import Any

import yaml

from raftchaos.common.subprocesses.ports import free_port
from tests.support.processes.cluster_driver import Cluster, wait_until

SHIPPED = Path(__file__).parents[3] / "deploy" / "prometheus"


class QueryFailedError(LookupError):
    """Prometheus reported an error in an expression or in itself."""


class Prometheus:
    """A Prometheus server in its own folder, which scrapes each peer every `interval` seconds.

    Its job is exported to that folder too.
    """

    def __init__(
        self,
        folder: Path,
        cluster: Cluster,
        interval: int = 1,
        export_options: tuple[str, ...] = (),
        launcher: tuple[str, ...] = (),
    ) -> None:
        """Start the server. `launcher` is a command that executes the rest of its arguments."""
        self.folder = folder
        self._export_options = export_options
        folder.mkdir()
        self.address = f"127.0.0.1:{free_port()}"
        self.log = folder / "log"
        (folder / "prometheus.yml").write_text(yaml.safe_dump(self._settings(cluster, interval)))
        with self.log.open("wb") as log:
            self.process = subprocess.Popen(
                [
                    *launcher,
                    "prometheus",
                    f"--config.file={folder / 'prometheus.yml'}",
                    f"--storage.tsdb.path={folder / 'data'}",
                    f"--web.listen-address={self.address}",
                ],
                stdout=log,
                stderr=log,
            )
        wait_until(lambda: self.get("/-/ready"), 30, f"Prometheus is ready\n{self.log.read_text()}")

    def _settings(self, cluster: Cluster, interval: int) -> dict[str, Any]:
        """Return the exported configuration with other intervals, and without an Alertmanager."""
        export = cluster.running()[0].cli("dashboards", "export", str(self.folder), *self._export_options)
        assert export.returncode == 0, export.stderr
        settings: dict[str, Any] = yaml.safe_load((self.folder / "prometheus" / "raftchaos.yml").read_text())
        del settings["alerting"]
        settings["global"]["evaluation_interval"] = f"{interval}s"
        (job,) = settings["scrape_configs"]
        job["scrape_interval"] = f"{interval}s"
        return settings

    def get(self, path: str, **parameters: str) -> str:
        """Return the body of a response of the HTTP API."""
        query = f"?{urllib.parse.urlencode(parameters)}" if parameters else ""
        try:
            with urllib.request.urlopen(f"http://{self.address}{path}{query}", timeout=30) as response:
                return str(response.read().decode())
        except urllib.error.HTTPError as error:
            with error:
                raise QueryFailedError(error.read().decode()) from error

    def instant(self, expression: str, at: float) -> list[dict[str, Any]]:
        """Return the series of an expression at one time."""
        return self._data("/api/v1/query", query=expression, time=str(at))

    def range(self, expression: str, start: float, end: float, step: float = 1.0) -> list[dict[str, Any]]:
        """Return the series of an expression over a period."""
        return self._data("/api/v1/query_range", query=expression, start=str(start), end=str(end), step=str(step))

    def label_values(self, label: str, series: str, start: float, end: float) -> list[str]:
        """Return the values that a dashboard variable would offer."""
        body = self.get(f"/api/v1/label/{label}/values", **{"match[]": series, "start": str(start), "end": str(end)})
        return list(json.loads(body)["data"])

    def _data(self, path: str, **parameters: str) -> list[dict[str, Any]]:
        response = json.loads(self.get(path, **parameters))
        if response["status"] != "success":
            raise QueryFailedError(str(response))
        result = response["data"]["result"]
        return result if response["data"]["resultType"] != "scalar" else [{"metric": {}, "value": result}]

    def close(self) -> None:
        """Stop the server."""
        self.process.terminate()
        try:
            self.process.wait(20)
        except subprocess.TimeoutExpired:
            self.process.kill()
            self.process.wait(10)
