"""Forecasts with the code of the checkout that is given as the argument, for the part `operations`.

It reads a pickled list of (history, step, horizon), and writes the pickled forecasts and their CPU seconds.
"""

import pickle
import sys
import time
from pathlib import Path

lazy from raftchaos.analytics.forecasts.model import fit_model
lazy from raftchaos.analytics.series import Floats, Series


def main(checkout: Path) -> None:
    """Forecast each case."""
    if not (checkout / "raftchaos").is_dir():
        sys.exit(f"found no package raftchaos in {checkout}, expected a checkout of this project")
    sys.path[0] = str(checkout)

    def forecast(history: Floats, step: float, horizon: int) -> tuple[Floats, ...]:
        prediction = fit_model(Series.regular(0.0, step, history), horizon).predict(horizon)
        return prediction.median, *prediction.interval(0.8), *prediction.interval(0.95)

    cases = pickle.load(sys.stdin.buffer)
    forecast(*cases[0])  # The first fit imports statsmodels.
    started = time.process_time()
    paths = [forecast(*case) for case in cases]
    pickle.dump((paths, time.process_time() - started), sys.stdout.buffer)


if __name__ == "__main__":
    main(Path(sys.argv[1]))
