"""The programs behind `raftchaos demo`, and the sample services that the tutorials use.

The demonstration starts a cluster of three *peers* (raftchaos servers) and a small *shop*. The shop's *front* service
calls its *payments* service through the peers' proxies. The same experiment runs twice. The first release of the shop
fails it, and a second release, which can charge customers later, passes. During the second experiment the cluster's
leader is killed, to show that the experiment survives and that the dead peer's fault is reverted.

- `demonstration` runs that sequence and checks its outcome.
- `processes` starts and stops the peers, the shop and its customers.
- `failover` kills and restarts the leader, and measures the recovery.
- `shop` implements the shop's services.
- `customers` sends requests to the shop at a constant rate.
- `explore_shop` runs a larger shop for trying out the automatic search for weak spots.
- `llm_stub` imitates a language model's API, for trying out faults on streamed responses.
"""
