"""Evaluate the assertions of a task. The leader does so at the end of the task, using the samples that nodes send.

An assertion has a `kind`, a `threshold` and a `subject`, which is a probe, a proxy or a load. An assertion without
enough data remains undecided.

`evaluator` hands each assertion to the module for its subject: `probes`, `anomalies`, or the parent package's
`retry_analysis` (proxies) and `write_audit` (loads). Each of those describes its samples.
"""
