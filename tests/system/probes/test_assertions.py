"""Tests of assertions with real clients behind real proxies.

One nginx upstream retries, another opens its circuit breaker, and a Prometheus detects the fault.
"""

import json
from pathlib import Path
from urllib.parse import urlencode
from urllib.request import urlopen

import pytest
import yaml

from raftchaos.common.subprocesses.ports import free_port
from tests.support.processes.cluster_driver import Cluster, orchestration, wait_until
from tests.support.services.real_servers import running_server

NGINX = """
daemon off; master_process off; pid {folder}/pid; error_log stderr;
events {{}}
http {{
    access_log off; client_body_temp_path {folder}/body; proxy_temp_path {folder}/proxy;
    fastcgi_temp_path {folder}/f; uwsgi_temp_path {folder}/u; scgi_temp_path {folder}/s;
    proxy_next_upstream error timeout http_503;
    upstream retries {{ {retries} }}
    upstream breaks {{ {breaks} }}
    server {{
        listen 127.0.0.1:{shop};
        location /retries {{ proxy_pass http://retries; }}
        location /breaks {{ proxy_pass http://breaks; }}
    }}
    server {{ listen 127.0.0.1:{payments}; location / {{ return 200 "paid 1\\n"; }} }}
}}"""
RULES = {"groups": [{"name": "test", "rules": [{"alert": "PaymentsFail", "expr": "up == 0"}]}]}


def prometheus(folder: Path, scraped: int, port: int) -> tuple[str, ...]:
    """Return the command of a Prometheus that scrapes this port every second and has an alert for it."""
    (folder / "rules.yml").write_text(yaml.safe_dump(RULES))
    settings = {
        "global": {"scrape_interval": "1s", "evaluation_interval": "1s"},
        "rule_files": ["rules.yml"],
        "scrape_configs": [{"job_name": "payments", "static_configs": [{"targets": [f"127.0.0.1:{scraped}"]}]}],
    }
    (folder / "prometheus.yml").write_text(yaml.safe_dump(settings))
    options = ("--config.file=prometheus.yml", "--storage.tsdb.path=data", f"--web.listen-address=127.0.0.1:{port}")
    return ("prometheus", *options)


def is_scraping_without_alerts(port: int) -> bool:
    """Return whether the last scrape of the Prometheus at this port has succeeded, and none of its alerts is active."""
    query = urlencode({"query": "up == 1 unless on() ALERTS"})
    with urlopen(f"http://127.0.0.1:{port}/api/v1/query?{query}", timeout=10) as response:
        return bool(json.load(response)["data"]["result"])


@pytest.mark.servers
def test_retries_an_open_breaker_and_the_time_to_detect(cluster: Cluster, tmp_path: Path) -> None:
    shop, payments, retried, broken, monitoring = (free_port() for _ in range(5))
    placeholders = {"folder": tmp_path, "shop": shop, "payments": payments}
    placeholders["retries"] = 3 * f"server 127.0.0.1:{retried} max_fails=0; "
    placeholders["breaks"] = 2 * f"server 127.0.0.1:{broken} max_fails=5 fail_timeout=8s; "
    (tmp_path / "nginx.conf").write_text(NGINX.format(**placeholders))
    proxies = [
        {"name": name, "listen": f"127.0.0.1:{port}", "upstream": f"127.0.0.1:{payments}"}
        for name, port in (("retried", retried), ("broken", broken))
    ]
    with (
        running_server(tmp_path, shop, "nginx", "-p", str(tmp_path), "-c", "nginx.conf"),
        running_server(tmp_path, monitoring, *prometheus(tmp_path, retried, monitoring)),
    ):
        cluster.start(1, lambda name: proxies)
        # The alert fires if Prometheus has scraped the proxy's port before the peer opened it.
        wait_until(lambda: is_scraping_without_alerts(monitoring), 60, "Prometheus reaches the proxy", 0.2)
        step = {
            "name": "errors",
            "scenario": "http_error",
            "durationSeconds": 20,
            "parameters": {"proxy": ["retried", "broken"], "statusCode": 503},
        }
        load = [
            {"name": path, "url": f"http://127.0.0.1:{shop}/{path}", "requestsPerSecond": 20}
            for path in ("retries", "breaks")
        ]
        assertions = [
            {"proxy": name, claim: bound}
            for name in ("retried", "broken")
            for claim, bound in (("maxRetryAmplification", 2), ("maxBreakerTripSeconds", 5))
        ]
        assertions.append({"probe": "pager", "maxDetectionSeconds": 15})
        pager = {
            "name": "pager",
            "type": "alert",
            "parameters": {"url": f"http://127.0.0.1:{monitoring}", "names": ["PaymentsFail"]},
            "during": ["before"],
            "timeoutSeconds": 5,
        }
        document = orchestration("parallel", [step], load=load, steadyState=[pager], assertions=assertions)
        view = cluster.wait_task(cluster.submit(document), 120)
    outcomes = {
        assertion["name"]: (assertion["passed"], assertion["message"]) for assertion in view["service"]["assertions"]
    }
    assert {name: held for name, (held, _) in outcomes.items()} == {
        "retried: maxRetryAmplification 2": False,
        "retried: maxBreakerTripSeconds 5": False,
        "broken: maxRetryAmplification 2": True,
        "broken: maxBreakerTripSeconds 5": True,
        "pager: maxDetectionSeconds 15": True,
    }, outcomes
    assert view["verdict"] == "failed"
    assert view["reason"].startswith(f"assertion: {outcomes['retried: maxRetryAmplification 2'][1]}")
