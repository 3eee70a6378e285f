"""The knowledge of a scan, and the trials that follow from it. Nothing here performs I/O.

- `knowledge` is everything that a check may look at. `background` recognizes the calls between requests.
- `observations` defines the measurements from which the knowledge is derived.
- `irregular_calls` adds the calls that only some sends make, and `clients` chooses the trials that run only once.
- `destinations` tells a request's outside writes from alerts, and from other writes of the same name.
- `faults`, `interruptions`, `repetitions` and `pairs` build the trials that checks choose from.
- `job_calls` finds the calls that a response does not wait for, and `after_response` plans the trials that follow one.
- `sqlite` adapts trials to SQLite, and `counted_sites` assigns trials to the sites by which coverage is counted.
- `data_writes` finds the writes that do the work of a request, and the call at which its first race waits.
- `paths` compares an attempt with a clean run, and `known_results` recognizes a trial that equals an earlier one.
- `releases` finds the transactions that have timed out while a call was held.
- `repetition_results` knows which races, retries and crashes can show nothing new.
- `first_round` chooses the most promising trials. `priorities` rates all of them, and `schedule` makes batches of them.
- `pace` estimates their time, and `shards` divides them among several scans.
- `matrix` determines which dependencies a request needs.
- `worker_trials` plans the trials of a worker, and `deployments` those of starts and stops.
"""
