"""The part of a scan that is the same for all workloads and checks. Start reading at `loop`.

- `engine` keeps the time, and derives the result. It runs one `loop` for each workload, and they share a `context`.
- `agenda` knows which trials are due.
- `screening` lets the checks judge each run, and appends their judgments to the `trial_log`.
- `suspects` chooses from that log what must run again, and `confirmation` turns weaknesses into findings.
- `coverage` derives the status of each case and each site from the plans and the log, and `findings` the findings.
- `finding_details` gathers their logs and source lines. `progress` tells the user what is going on.
"""
