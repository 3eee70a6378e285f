"""Tests that analyses load only the libraries that they use, and leave Python's settings as they were."""

import subprocess
import sys

import numpy as np
import pytest
from scipy.stats import rankdata

from raftchaos.analytics.forecasts.lazy_libraries import lazy_libraries
from raftchaos.analytics.regression.significance import average_ranks

SEASONAL_TREND = """
import sys
import numpy as np
from raftchaos.analytics.series import Series
from raftchaos.analytics.trends.trend import find_trend

values = np.sin(np.arange(240) * np.pi / 12) + np.random.default_rng(1).normal(10, 0.1, 240)
find_trend(Series.regular(0.0, 3600.0, values), "load", None)
print(*sys.modules)
"""


def test_a_seasonal_trend_does_not_load_the_large_parts_of_scipy() -> None:
    process = subprocess.run([sys.executable, "-c", SEASONAL_TREND], capture_output=True, text=True, check=True)
    modules = set(process.stdout.split())
    assert "statsmodels.tsa.seasonal" in modules
    assert not modules & {"scipy.stats", "scipy.signal"}


def test_the_settings_are_restored_after_an_error() -> None:
    before = sys.get_lazy_imports(), sys.get_lazy_imports_filter()
    with pytest.raises(ImportError), lazy_libraries():
        raise ImportError
    assert (sys.get_lazy_imports(), sys.get_lazy_imports_filter()) == before


def test_ranks_are_those_of_scipy() -> None:
    values = np.random.default_rng(2).normal(size=100).round(1)
    assert average_ranks(values).tolist() == rankdata(values).tolist()
