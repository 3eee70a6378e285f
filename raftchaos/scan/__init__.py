"""The part of a scan that acts: it sends requests, switches faults, and records what happens.

It runs in the client's process, which owns the user's command and credentials. `raftchaos.core.scan` decides which
trials to run and what they mean.

- `ports` defines the requests and the service as the runner sees them.
"""
