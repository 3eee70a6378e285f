#!/bin/bash
# Chaos Toolkit 1.19.0 (chaostoolkit-lib 1.44.0): with the hypothesis strategy `continuously` the probes are asked during the
# method, but their failures do not count. A service that is down during the method and back at its end gives "completed",
# `deviated: false` and the exit code 0; only the journal's `steady_states.during` and a warning tell. `--fail-fast` on the
# command line ends the run with 1; `fail_fast` beside the strategy in the experiment's `runtime` is not read.
#
# Needs: python3 with venv. Half a minute.
set -eu
work=$(mktemp -d); trap 'rm -rf "$work"' EXIT
python3 -m venv "$work/venv"; "$work/venv/bin/pip" install -q chaostoolkit==1.19.0 chaostoolkit-lib==1.44.0
cd "$work"
cat > experiment.yaml <<'Y'
title: The file is always there
description: It is gone for three seconds.
runtime: {hypothesis: {strategy: continuously, fail_fast: true}}
steady-state-hypothesis:
  title: it is there
  probes: [{type: probe, name: there, tolerance: 0, provider: {type: process, path: test, arguments: [-e, served]}}]
method:
  - {type: action, name: away, provider: {type: process, path: rm, arguments: [served]}, pauses: {after: 3}}
  - {type: action, name: back, provider: {type: process, path: touch, arguments: [served]}}
Y
try() {
    touch served; code=0
    HOME=$work venv/bin/chaos --no-version-check run "$@" experiment.yaml >/dev/null 2>&1 || code=$?
    python3 -c '
import json, sys
journal = json.load(open("journal.json"))
bad = any(not state["steady_state_met"] for state in journal["steady_states"]["during"])
print("exit code", sys.argv[1] + ",", "failed probes" if bad else "no failed probe")' "$code"
}
found=$(try; try --fail-fast); echo "$found"
[ "$found" = "exit code 0, failed probes
exit code 1, failed probes" ]
