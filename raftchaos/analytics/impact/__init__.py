"""Estimates the impact of an experiment on latency and errors, with confidence intervals.

A fault can apply to a random sample of requests, the *sampled group*. The impact is the difference between that group
and the control group. Without a control group, the impact is estimated from the metric's values before, during and
after the fault.

- `estimate` has both estimators. Start reading there.
- `control_groups` stores the sampled group and the control group, second by second.
- `samples` compares the latency quantiles and error ratios of two groups.
- `bootstrap` computes confidence intervals for those comparisons with a block bootstrap.
- `baseline` finds a baseline that no other fault has affected, and masks such faults in a series.
"""
