"""Recording and statistical analysis of a peer's traffic and host metrics.

A *recording* holds event counts, latency histograms and host metrics in time buckets of bounded memory. A *metric*
names something that can be read from it, such as `latency_p95`. Reading it yields a *series*: values at equal steps of
time, with NaN for gaps. Each value is called a *reading*.

- `series` defines the `Series` type, which the other modules exchange.
- `recording` stores events and answers queries for series.
- `anomalies` has online detectors that emit *signals*, and groups the signals into *incidents*.
- `incident_detector` runs those detectors on each completed minute of a recording.
- `trends` tests for trends and finds change points, allowing for autocorrelation.
- `forecasts` decomposes a series with STL and forecasts it with ARIMA.
- `history` reads a metric without the injected faults, and `analyses` decomposes and forecasts it.
- `external` analyzes readings from a file or from Prometheus.
- `insights` compares forecasts with limits, and recommends what to do.
- `objectives` does the same for the series of the PromQL queries that are assigned to a peer.
- `resources` finds the exhaustible resources in a Prometheus, and turns them into objectives.
- `impact` estimates the impact of an experiment, with confidence intervals.
- `moved` finds the series of a Prometheus that moved during an experiment.
- `engine` is the facade that offers all of these analyses for one recording.
- `analyst` runs the engine in a child process of the peer, the *analyst*.
- `health` computes the health score of a node or service.
- `spec` defines objectives, and `results` holds what the analyses return.

The statistical code reads no clock, does no I/O, and draws
random numbers only from a given seed. DESIGN.md explains the choice of methods.

This is the only package that may import numpy. This file imports nothing, so that the main process can import the
analyst's protocol and supervisor without loading numpy.
"""
