"""The programs behind `raftchaos demo`, and the sample services that the tutorials use.

The demonstration starts three peers and a small *shop*, whose *front* calls a *payments* service through the peers'
proxies. The same experiment runs twice. The first release of the shop fails it, and a second release, which can charge
customers later, passes. During the second run the leader is killed, to show that the experiment survives and that the
dead peer's fault is reverted.

- `demonstration` runs that sequence and checks its outcome.
- `processes` starts and stops the peers, the shop and its customers.
- `failover` kills and restarts the leader, and measures the recovery.
- `shop` implements the shop's services.
- `customers` sends requests to the shop at a constant rate.
- `explore_shop` runs a larger shop with a weak spot, for trying out exploration.
- `llm_stub` imitates a language model's API, for trying out faults on streamed responses.
"""
