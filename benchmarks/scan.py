"""Measure the duration of scans, beside that of the experiments that an earlier `raftchaos init` writes.

    git clone . /tmp/earlier && git -C /tmp/earlier checkout f775a555
    python benchmarks/scan.py [--beside /tmp/earlier] [--rounds 3] [--only WORDS]...
    python benchmarks/scan.py --prefect 503952c2 [--rounds 3]
    python benchmarks/scan.py --locations [--rounds 3]

The services are the sample shops of the tests, and all settings are the defaults. Both durations are those of a whole
command with a peer that is already running. A scan's duration includes starting the service. The experiments' duration
includes neither that, nor `init`, nor changing the service's addresses. The other checkout runs with the packages of
this one. With it, a round takes about ten minutes.

`--prefect` instead scans 30 operations of Prefect with an earlier commit and with the working tree, in turns, and
replays the first finding. A round takes about five minutes.

`--locations` instead scans the weak shops with and without source locations, in turns.
"""

from __future__ import annotations

import argparse
import json
import os
import subprocess
import sys
import tempfile
import time
from collections.abc import Mapping
from dataclasses import dataclass
from pathlib import Path

import yaml

sys.path.insert(0, str(Path(__file__).resolve().parent.parent))

from benchmarks.memory import REPOSITORY, check_out
from benchmarks.prefect_scan import choose_operations, scan_prefect
from benchmarks.report import cell, machine, show, spread, table
from raftchaos.subprocesses.local_peer import responds_ok
from raftchaos.subprocesses.ports import free_port
from tests.support.processes.cluster_driver import wait_until
from tests.support.services.real_servers import running_server
from tests.support.services.sample_shops.catalog import POSTGRESQL, REDIS, SHOPS
from tests.support.services.sample_shops.deployment import running_dependencies, shop_command
from tests.support.services.sample_shops.scans import run_scan, running_peer

RAFTCHAOS = (sys.executable, "-m", "raftchaos.cli.main")
MAX_RESPONSE_MS = 500
"""The answer to `init`'s question of what counts as healthy."""
MAX_COMMAND_SECONDS = 1800
MAX_START_SECONDS = 60


@dataclass(frozen=True)
class Case:
    """Requests of one sample shop."""

    language: str
    repaired: bool
    requests: tuple[str, ...]
    dependencies: tuple[str, ...] = ()
    """The dependencies to name to `init`. Empty if there are several requests, because `init` takes only one."""


FIVE_REQUESTS = ("GET /health", "GET /cart", "GET /account", "GET /catalog", "POST /checkout")
CASES = {
    # The scan has to wait for its whole timeout here, and `init` writes the fewest experiments.
    "1 request, 1 dependency, no timeout": Case("python", False, ("GET /cart",), (REDIS,)),
    "1 request, 2 dependencies, repaired": Case("node", True, ("GET /product",), (REDIS, POSTGRESQL)),
    "5 requests, 3 dependencies, weak": Case("python", False, FIVE_REQUESTS),
    "5 requests, 3 dependencies, repaired": Case("python", True, FIVE_REQUESTS),
}


def measure_scan(case: Case, folder: Path, ports: Mapping[str, int]) -> dict[str, float]:
    """Scan the requests of a case, and return the figures."""
    shop = shop_command(case.language, ports, repaired=case.repaired)
    options = ["--allow-writes", *shop.url_options(case.requests)]
    with running_peer(folder) as peer:
        started_at = time.monotonic()
        result = run_scan(peer, *options, "--", *shop.arguments, timeout_seconds=None)
        seconds = time.monotonic() - started_at
    return {"scan_s": round(seconds, 1), "trials": result.trials, "findings": len(result.findings)}


def measure_experiments(case: Case, folder: Path, ports: Mapping[str, int], checkout: Path) -> dict[str, float]:
    """Run the experiments that `init` of another checkout writes for a case, and return the figures."""
    environment = {**os.environ, "PYTHONPATH": str(checkout), "XDG_CONFIG_HOME": str(folder / "config")}

    def run(*arguments: str) -> subprocess.CompletedProcess[str]:
        command = [*RAFTCHAOS, *arguments]
        return subprocess.run(
            command, cwd=folder, env=environment, capture_output=True, text=True, timeout=MAX_COMMAND_SECONDS
        )

    proxy_ports = {name: free_port() for name in case.dependencies}
    shop = shop_command(case.language, {**ports, **proxy_ports}, repaired=case.repaired)
    (request,) = case.requests
    service_url = f"http://127.0.0.1:{shop.port}{request.split()[1]}"
    dependency_options = [f"--depends-on={name}=127.0.0.1:{ports[name]}" for name in case.dependencies]
    run("init", f"--url={service_url}", f"--below-ms={MAX_RESPONSE_MS}", *dependency_options).check_returncode()

    # The ports that `init` chooses may be in use on this machine.
    peer_file = folder / "chaos" / "peer.yaml"
    settings = yaml.safe_load(peer_file.read_text())
    for proxy in settings["proxies"]:
        proxy["listen"] = f"127.0.0.1:{proxy_ports[proxy['name']]}"
    peer_port = free_port()
    settings |= {"listen": f"127.0.0.1:{peer_port}", "raft-listen": f"127.0.0.1:{free_port()}"}
    peer_file.write_text(yaml.safe_dump(settings))

    peer_options = [f"--config={peer_file}", f"--data-dir={folder / 'earlier-peer'}"]
    with running_server(folder, peer_port, "env", f"PYTHONPATH={checkout}", *RAFTCHAOS, "peer", *peer_options) as peer:
        wait_until(lambda: responds_ok(peer, "/readyz"), MAX_START_SECONDS, "the peer is ready")
        with running_server(folder, shop.port, *shop.arguments):
            run_all = ("run", "chaos", f"--peer={peer}", "--output=json")
            wait_until(lambda: run(*run_all, "--dry-run").returncode == 0, MAX_START_SECONDS, "a dry run succeeds")
            started_at = time.monotonic()
            process = run(*run_all)
            seconds = time.monotonic() - started_at
    tasks = json.loads(process.stdout or "{}").get("tasks", [])
    if len(tasks) != len(list(folder.glob("chaos/experiments/*.yaml"))):
        raise SystemExit(f"Not all experiments ran: {process.stdout}{process.stderr}")
    return {"experiments_s": round(seconds, 1), "experiments": len(tasks)}


def measure(case: Case, checkout: Path | None) -> dict[str, float]:
    """Measure one round of a case, with new dependencies."""
    with tempfile.TemporaryDirectory() as folder, running_dependencies(Path(folder)) as ports:
        figures = measure_scan(case, Path(folder), ports)
        if checkout is not None and case.dependencies:
            figures |= measure_experiments(case, Path(folder), ports, checkout.resolve())
            figures["times_faster"] = round(figures["experiments_s"] / figures["scan_s"], 1)
    return figures


def measure_prefect(earlier_source: Path, port: int, operations: list[str]) -> dict[str, float]:
    """Measure one round. The durations do not include the start of the service."""
    earlier = scan_prefect(earlier_source, port, operations)
    current = scan_prefect(REPOSITORY, port, operations)
    replays = {finding["fingerprint"]: finding["replay"] for finding in current["findings"]}
    expected = [finding["fingerprint"] for finding in earlier["findings"]]
    if not expected or not replays.keys() >= set(expected) or earlier["stoppedBy"] or current["stoppedBy"]:
        raise SystemExit(f"Expected two complete scans with the same findings, found {expected} and {list(replays)}.")
    replay = scan_prefect(REPOSITORY, port, [*operations, f"--replay={replays[expected[0]]}"])
    if not replay["findings"]:
        raise SystemExit(f"The replay did not reproduce {expected[0]}.")
    return {
        "earlier_s": round(earlier["durationSeconds"], 1),
        "earlier_trials": earlier["trials"],
        "scan_s": round(current["durationSeconds"], 1),
        "trials": current["trials"],
        "replay_s": round(replay["durationSeconds"], 1),
        "scan_to_earlier": round(current["durationSeconds"] / earlier["durationSeconds"], 2),
        "replay_to_scan": round(replay["durationSeconds"] / current["durationSeconds"], 2),
    }


def compare_on_prefect(commit: str, rounds: int) -> None:
    """Compare the working tree with a commit, and print a table."""
    port = free_port()
    operations = choose_operations(port)
    with tempfile.TemporaryDirectory() as folder:
        Path(folder).chmod(0o755)  # Sandboxed processes must be able to read the source.
        source = check_out(commit, Path(folder, "source"))
        figures = spread([measure_prefect(source, port, operations) for _ in range(rounds)])
    rows = [(name, cell(figure)) for name, figure in figures.items()]
    show({"machine": machine(), "prefect": figures}, table(("", f"beside {commit}"), rows))


def measure_locating(language: str) -> dict[str, float]:
    """Measure one round, and exit unless both scans have the same findings."""
    seconds = []
    fingerprints = []
    with (
        tempfile.TemporaryDirectory() as folder,
        running_dependencies(Path(folder)) as ports,
        running_peer(Path(folder)) as peer,
    ):
        for options in (["--no-locations"], []):
            shop = shop_command(language, ports, repaired=False)
            started_at = time.monotonic()
            result = run_scan(peer, *options, *shop.url_options(SHOPS[language].requests), "--", *shop.arguments)
            seconds.append(time.monotonic() - started_at)
            fingerprints.append({finding.fingerprint for finding in result.findings})
    if difference := fingerprints[0] ^ fingerprints[1]:
        raise SystemExit(f"Expected the same findings in both scans, but only one has {sorted(difference)}.")
    return {
        "without_s": round(seconds[0], 1),
        "with_s": round(seconds[1], 1),
        "ratio": round(seconds[1] / seconds[0], 2),
    }


def compare_locating(rounds: int) -> None:
    """Measure the cost of source locations in each runtime, and print a table."""
    results = {name: spread([measure_locating(name) for _ in range(rounds)]) for name in ("python", "node", "java")}
    rows = [(name, *map(cell, figures.values())) for name, figures in results.items()]
    show({"machine": machine(), "locations": results}, table(("", *results["python"]), rows))


def main() -> None:
    """Measure the cases, and print a table."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--beside", type=Path, help="another checkout of raftchaos")
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--only", action="append", default=[], help="measure only what has these words in its name")
    parser.add_argument("--prefect", metavar="COMMIT", help="compare with this commit on Prefect")
    parser.add_argument("--locations", action="store_true", help="measure the cost of source locations")
    options = parser.parse_args()
    if options.locations:
        compare_locating(options.rounds)
        return
    if options.prefect:
        compare_on_prefect(options.prefect, options.rounds)
        return
    results = {
        name: spread([measure(case, options.beside) for _ in range(options.rounds)])
        for name, case in CASES.items()
        if not options.only or any(words in name for words in options.only)
    }
    columns = ("scan_s", "trials", "findings", "experiments_s", "experiments", "times_faster")
    rows = [
        (name, *(cell(figures[column]) if column in figures else "" for column in columns))
        for name, figures in results.items()
    ]
    show({"machine": machine(), "cases": results}, table(("", *columns), rows))


if __name__ == "__main__":
    main()
