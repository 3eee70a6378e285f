"""Measure the CPU time of CLI commands, optionally in alternation with an earlier build.

    git clone . /tmp/earlier && git -C /tmp/earlier checkout COMMIT
    python benchmarks/startup.py --against /tmp/earlier [--rounds 9]

All commands talk to one peer of this build over its Unix socket. The other build runs with the packages of this one.
Bytecode is compiled first, as in an installation. Other load only adds time, so the minimum of many rounds is the most
reliable figure.
"""

from __future__ import annotations

import argparse
import os
import resource
import subprocess
import sys
import tempfile
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parent.parent))

from benchmarks.report import cell, machine, show, spread, table
from tests.support.processes.cluster_driver import Cluster

THIS_CHECKOUT = Path(__file__).resolve().parent.parent
EXPERIMENT = """
apiVersion: raftchaos.io/v1
kind: ChaosOrchestration
metadata: {name: startup}
spec:
  steps: [{name: one, scenario: cpu_load, durationSeconds: 1}]
"""


def command_cpu_seconds(build: Path, arguments: list[str], environment: dict[str, str]) -> float:
    """Run a command of a build and return its CPU seconds. Raises SystemExit if it fails."""
    before = resource.getrusage(resource.RUSAGE_CHILDREN)
    process = subprocess.run(
        [sys.executable, "-m", "raftchaos.cli.main", *arguments],
        cwd=build,  # `python -m` imports from the working directory.
        env=environment,
        capture_output=True,
        text=True,
        timeout=60,
        check=False,
    )
    if process.returncode != 0:
        raise SystemExit(f"{' '.join(arguments)} of {build} failed: {process.stderr}")
    after = resource.getrusage(resource.RUSAGE_CHILDREN)
    return after.ru_utime - before.ru_utime + after.ru_stime - before.ru_stime


def main() -> None:
    """Measure in turns and print it."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--against", type=Path, help="folder of another build")
    parser.add_argument("--rounds", type=int, default=9)
    options = parser.parse_args()
    builds = {"this build": THIS_CHECKOUT} | ({"the other build": options.against} if options.against else {})
    result: dict[str, list[dict[str, float]]] = {}
    with tempfile.TemporaryDirectory() as folder:
        file = Path(folder) / "experiment.yaml"
        file.write_text(EXPERIMENT)
        commands = {
            "--help": ["--help"],
            "status": ["status"],
            "validate": ["validate", str(file)],
            "run": ["run", str(file)],
        }
        cluster = Cluster(Path(folder))
        try:
            cluster.start(1)
            environment = {**os.environ, "RAFTCHAOS_PEER": f"127.0.0.1:{cluster['node-1'].api}"}
            environment |= {"PYTHONDONTWRITEBYTECODE": "", "PYTHONPYCACHEPREFIX": str(Path(folder) / "compiled")}
            for round_number in range(options.rounds + 1):  # the first round compiles
                for name, build in builds.items():
                    figures = {
                        command: round(command_cpu_seconds(build, arguments, environment), 3)
                        for command, arguments in commands.items()
                    }
                    if round_number:
                        result.setdefault(name, []).append(figures)
        finally:
            cluster.end()
    rows = {name: spread(rounds) for name, rounds in result.items()}
    table_rows = [(name, *(cell(spreads[command]) for command in commands)) for name, spreads in rows.items()]
    show({"machine": machine(), "seconds": rows}, table(("CPU seconds", *commands), table_rows))


if __name__ == "__main__":
    main()
