"""Controls proxy faults, which disturb the traffic that passes through a proxy, from the main process.

The faults themselves are implemented in `raftchaos.proxy.faults` and run in the data plane. This package chooses the
proxies, records how to revert each fault, and sends requests to the data plane.

- `managed` handles the faults of experiments. The cluster's leader schedules them, and they are injected and reverted
  like any other fault.
- `bypass` detects clients that also reach the upstream directly, and thereby escape the faults.
"""
