"""Recording and statistical analysis of a peer's traffic and host metrics.

A *recording* holds event counts, latency histograms and host metrics in time buckets of bounded memory. A *metric*
names something that can be read from it, such as `latency_p95`. Reading it yields a series: values at equal steps of
time, with NaN for gaps. Each value is called a *reading*.

The layers, from the top. Each imports only from those below it:

- `analyst` runs the engine in a child process of the peer.
- `objectives` assesses the series of the PromQL queries that are assigned to a peer.
- `engine` is the facade that offers all analyses for one recording.
- `external` analyzes readings from a file or from Prometheus, which `inputs` reads.
- `incident_detector` runs the detectors of anomalies on each completed minute of a recording.
- `insights` compares forecasts with limits, and recommends what to do.
- `history` reads a metric without the injected faults, and `analyses` decomposes and forecasts it.
- `anomalies` has online detectors that emit signals, and groups the signals into incidents.
- `impact` estimates the impact of an experiment, with confidence intervals.
- `trends` tests for trends and finds change points.
- `forecasts` decomposes a series with STL and forecasts it with ARIMA.
- `regression` fits and tests lines, allowing for autocorrelation.
- `recording` stores events and answers queries for series.
- `health` computes the health score of a node or service.
- `moved` finds the series of a Prometheus that moved during an experiment.
- `resources` finds the exhaustible resources in a Prometheus, and turns them into objectives.
- `objective_file` reads and validates objectives as users write them.
- `results` holds what the analyses return, and `spec` defines objectives.
- `series` defines the `Series` type, which the other modules exchange, and `lifetimes` recognizes a relabeled one.

The statistical code reads no clock, does no I/O, and draws random numbers only from a given seed. DESIGN.md explains
the decisions that span modules.

This is the only package that may import numpy. This file imports nothing, so that the main process can import the
analyst's protocol and supervisor without loading numpy.
"""
