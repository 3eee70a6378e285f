"""The part of a scan that acts: it sends requests, switches faults, and records what happens.

It runs in the client's process, which owns the user's command and credentials. `raftchaos.core.scan` decides which
trials to run and what they mean.

Callers use `workflow.Scan`, which carries out a `plan` from the start of the command to the result:

- `sources` and `openapi` declare HTTP requests, and `http_requests` sends them.
- `command` runs the service or the test command, and `readiness` waits for the service.
- `targets` selects and names the proxies that may get faults.

The runner works with any kind of request:

- `ports` defines the requests and the service as the runner sees them.
- `runner` has the main loop, `Scanner`, which also reproduces weaknesses. It begins with `learner`.
- `trial_runner` carries out one trial, and `held_calls` several that overlap.
- `health` waits for the service to recover between trials, and restarts it.
- `tracer` switches faults and collects calls, and `sends` keeps track of the requests in flight.

A worker has a runner of its own, which shares `tracer` and the time limit in `budget`:

- `worker_runner` has the main loop, and `worker_trial_runner` carries out one trial.
- `worker_process` starts and measures the worker, and waits for its jobs, which `worker_jobs` enqueues and counts.
"""
