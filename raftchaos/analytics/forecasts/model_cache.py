"""Keeps the latest model of a metric."""

from __future__ import annotations

from raftchaos.analytics.forecasts.model import ForecastModel, Prediction, fit_model
from raftchaos.analytics.series import Series


class CachedModel:
    """The model of one metric for one horizon (the number of steps to forecast)."""

    def __init__(self, horizon: int) -> None:
        self.horizon = horizon
        self.model: ForecastModel | None = None
        """The current model; None before the first update."""

    def update(self, window: Series) -> Prediction:
        """Fit a model to `window`, and forecast the steps after it.

        Raises:
            UsageError: See `fit_model`.
        """
        self.model = fit_model(window, self.horizon)
        return self.model.predict(self.horizon)
