"""The proxies of a scan, which run in a process that the scan starts for itself.

In the scan:

- `local` starts that process and its proxies.
- `session` switches their faults, keeps renewing the lease on those, and receives the calls that the proxies saw.
- `tracer` uses it to accumulate the trace of a trial, and `rate_limit` waits when the service refuses requests.
- `halt` lets `raftchaos halt` end the scan.
- `addresses` tells the tracer which recipients of mail belong to a run of a flow.

In the proxy process:

- `process` is its program: the data plane of `raftchaos.proxy`, with one more operation.
- `trial_host` holds the faults until their lease ends, and `recorder` collects the calls of one proxy.

Both use `messages`, which defines that operation, and `folder`, which holds the files of a scan until it ends.
"""
