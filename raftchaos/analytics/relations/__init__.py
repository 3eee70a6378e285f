"""The impact of an experiment on latency and errors, with confidence intervals."""
