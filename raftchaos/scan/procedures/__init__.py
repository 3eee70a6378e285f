"""The ways to carry out a trial. Each switches faults, gives the target work, and returns a history.

For the trials of requests, from the outside in:

- `batch` runs a batch, and reports `events` to the engine. `shared_run` takes a flow from trial to trial.
- `confirmation` runs the control and the repetition of a suspect.
- `runner` runs a single trial by its `procedure`. The procedures are in `kinds`, and `repetition` serves several.
- `health_check` looks for damage between batches, and `background_watch` for pollers that have stopped.
- `health` waits for the service to recover, and restarts it. `recovery_watch` compares it with a normal run.
- `known_damage` decides whether a finding explains why the service was down.
- `state_watch` reads the data of a paused flow before and after a fault that follows a response.
- `service` holds what all of them need, and `in_flight` keeps track of their sends.
- `learn` sends each `request` without faults, and `background_learning` watches the idle service.

For the other workloads:

- `backlog` runs one trial of a `worker`, and `job_write` the one that rejects a write.
- `deployment` starts and stops a service. `shutdown` waits for the end of a service or a worker.
"""
