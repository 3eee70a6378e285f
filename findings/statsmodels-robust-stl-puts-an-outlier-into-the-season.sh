#!/bin/bash
# STL(robust=True) of statsmodels 0.15.0 is meant to leave outliers in the remainder. Given two weeks of a clean hourly wave with one
# reading that is 100 standard deviations off, it sometimes puts that reading into the seasonal component instead, depending on the
# noise. Anyone who looks for anomalies in the remainder misses the largest one.
#
# Output seen: "seed 3: seasonal -77.1, remainder -2.3, weight 0.00", and the outlier is missing in 3 of 20 series.
#
# Needs: python3 with venv, and PyPI. About a minute.
set -eu
work=$(mktemp -d); trap 'rm -rf "$work"' EXIT
python3 -m venv "$work/venv"
"$work/venv/bin/pip" install --quiet statsmodels==0.15.0 numpy==2.4.6 2>/dev/null
"$work/venv/bin/python" - <<'PYTHON'
import numpy as np
from statsmodels.tsa.seasonal import STL

hours = np.arange(14 * 24)
outlier = 7 * 24 + 4
missed = 0
for seed in range(20):
    values = 20 * np.sin(2 * np.pi * hours / 24) + np.random.default_rng(seed).normal(size=len(hours))
    values[outlier] -= 100
    result = STL(values, period=24, robust=True).fit()
    if abs(result.resid[outlier]) < 5:
        missed += 1
        parts = (result.seasonal[outlier], result.resid[outlier], result.weights[outlier])
        print("seed {}: seasonal {:.1f}, remainder {:.1f}, weight {:.2f}".format(seed, *parts))
print(f"the outlier of -100 is missing from the remainder in {missed} of 20 series")
raise SystemExit(0 if missed == 3 else 1)
PYTHON
