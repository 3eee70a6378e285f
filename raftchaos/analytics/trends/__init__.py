"""Trend analysis: whether a series rises or falls, how fast, with what confidence, and where it changed.

Adjacent readings of a metric are usually correlated, which makes ordinary tests find trends that do not exist. All
methods here model the errors as a first-order autoregression, AR(1), with the lag-1 autocorrelation ρ. Under this
model, n readings carry as much information as n (1 − ρ)/(1 + ρ) independent ones, the *effective sample size*.
*Whitening* transforms readings so that their errors become independent. A *change point* is a reading at which the
level or the slope changes.

- `trend` combines the other modules. Start reading at `trend.find_trend`.
- `seasons` removes seasonal components and marks outliers.
- `segmentation` fits a line that jumps or bends at the change points.
- `regime` finds the latest stretch of that line in which the series has kept rising, falling or level.
- `significance` tests for a slope, with generalized least squares or the Mann-Kendall test.
- `autocorrelation` estimates ρ and whitens readings.
- `wording` summarizes a trend in a sentence.
"""
