"""Regression on readings whose errors are correlated, on which trends and forecasts both build.

Adjacent readings of a metric are usually correlated, which makes ordinary tests find trends that do not exist. All
methods here model the errors as a first-order autoregression, AR(1), with the lag-1 autocorrelation ρ. Under this
model, n readings carry as much information as n (1 − ρ)/(1 + ρ) independent ones, the *effective sample size*.
*Whitening* transforms readings so that their errors become independent. A *change point* is a reading at which the
level or the slope changes.

- `significance` tests for a slope, with generalized least squares or the Mann-Kendall test.
- `regime` finds the latest stretch of a fitted line in which the series has kept rising, falling or level.
- `segmentation` fits that line, which jumps or bends at the change points.
- `autocorrelation` estimates ρ and whitens readings.
"""
