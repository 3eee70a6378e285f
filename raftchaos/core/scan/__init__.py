"""The decisions of a *scan*, which finds the weaknesses of a service by injecting one fault at each call that it makes.

A scan first *learns* which calls each request makes. Each *check* then plans *trials*, in which one request is sent
while some faults are active, and judges what was *observed*. A *weakness* that a check sees becomes a *finding* once it
has been reproduced. `raftchaos.scan` carries out the trials, and `DESIGN.md` gives the reasons for the design.

- `settings` has the limits that users can change.
- `learning` attributes calls to requests, and keeps background traffic apart.
- `trials` defines trials and observations, and `faults` builds the trials that checks choose from.
- `knowledge` is everything that a check may look at.
- `checks` has one module for each check. `writes` tells them which writes took effect.
- `matrix` determines which dependencies a request needs, by the search in `minimal_sets`.
- `schedule` puts the trials in order.
- `findings` groups weaknesses into findings, and assembles the result.
- `worker_trials` and `worker_findings` plan and judge the scan of a *worker*, which gets jobs instead of requests.
"""
