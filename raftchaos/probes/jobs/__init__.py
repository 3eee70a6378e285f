"""The adapters of a job ledger, which checks that the workers of a queue do every job, and do it once.

raftchaos speaks no queue's protocol here. A *producer*, which the user supplies, submits jobs with IDs that raftchaos
chooses. Each job records its ID when it is done, and a *completion reader* counts these records.

- `producer` submits jobs through one long-lived command.
- `completions` reads completed IDs from a file, a command or a URL.
- `tracker` connects both to the ledger, which is `raftchaos.probes.results.job_ledger`.
- `commands` describes the commands to run, and `errors` has the error that all of these raise.
"""
