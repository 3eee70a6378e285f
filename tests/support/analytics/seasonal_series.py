"""Generates time series with a seasonal pattern."""

import numpy as np

from raftchaos.analytics.series import Floats, Series
from tests.support.analytics.autoregressive_series import ar1

START = 1_700_000_000.0
HOUR = 3_600.0


def hourly(values: Floats) -> Series:
    """Return the values as a series with one sample per hour."""
    return Series.regular(START, HOUR, values)


def wave(count: int, period: int) -> Floats:
    """Return a sine wave of amplitude 1."""
    return np.sin(2 * np.pi * np.arange(count) / period)


def daily(count: int) -> Floats:
    """Return hourly values that swing by 20 around 100 once a day, with autocorrelated noise."""
    return 100 + 20 * wave(count, 24) + ar1(count, 0.5, 0)
