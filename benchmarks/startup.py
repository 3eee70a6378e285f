"""How much CPU time commands take, as processes of their own, in turns with those of an earlier build.

    git clone . /tmp/earlier && git -C /tmp/earlier checkout COMMIT
    python benchmarks/startup.py --against /tmp/earlier [--rounds 9]

All ask one peer of this build on loopback, over its Unix socket. The other build runs with the packages of this one.
Python's code is compiled before, as an installation does it. Other work on the machine only adds: the least figure of
many rounds says most.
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

HERE = Path(__file__).resolve().parent.parent
EXPERIMENT = """
apiVersion: raftchaos.io/v1
kind: ChaosOrchestration
metadata: {name: startup}
spec:
  steps: [{name: one, scenario: cpu_load, durationSeconds: 1}]
"""


def took(build: Path, words: list[str], environment: dict[str, str]) -> float:
    """CPU seconds of a command of this build. Raises SystemExit if it fails."""
    before = resource.getrusage(resource.RUSAGE_CHILDREN)
    done = subprocess.run(
        [sys.executable, "-m", "raftchaos.cli.main", *words],
        cwd=build,  # `python -m` takes the code of the folder in which it starts
        env=environment,
        capture_output=True,
        text=True,
        timeout=60,
        check=False,
    )
    if done.returncode != 0:
        raise SystemExit(f"{' '.join(words)} of {build} failed: {done.stderr}")
    after = resource.getrusage(resource.RUSAGE_CHILDREN)
    return after.ru_utime - before.ru_utime + after.ru_stime - before.ru_stime


def main() -> None:
    """Measure in turns and print it."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--against", type=Path, help="folder of another build")
    parser.add_argument("--rounds", type=int, default=9)
    options = parser.parse_args()
    builds = {"this build": HERE} | ({"the other build": options.against} if options.against else {})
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
            for counts in range(options.rounds + 1):  # the first round compiles
                for name, build in builds.items():
                    figures = {
                        command: round(took(build, words, environment), 3) for command, words in commands.items()
                    }
                    if counts:
                        result.setdefault(name, []).append(figures)
        finally:
            cluster.end()
    rows = {name: spread(rounds) for name, rounds in result.items()}
    shown = [(name, *(cell(each[command]) for command in commands)) for name, each in rows.items()]
    show({"machine": machine(), "seconds": rows}, table(("CPU seconds", *commands), shown))


if __name__ == "__main__":
    main()
