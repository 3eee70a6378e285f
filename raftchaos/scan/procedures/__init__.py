"""The ways to carry out a trial. Each switches faults, gives the target work, and returns a history.

- `learn` sends each `request` without faults.
- `send` runs one trial of a request, and `hold` several that overlap. `in_flight` keeps track of their sends.
- `health` waits for the service to recover between trials, and restarts it.
- `backlog` runs one trial of a `worker`.
"""
