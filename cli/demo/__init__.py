"""The programs behind `raftchaos demo`, and the sample services that the tutorials use.

The demonstration starts a cluster of three peers and a small *shop*. The shop's *front* service calls its *payments*
service through the peers' proxies. The same experiment runs against two releases of the shop. The first release fails
the experiment. The second passes, because it can accept an order and charge the customer later. During the second
experiment the cluster's leader is killed, to show that the experiment continues and that the fault injected by the
killed peer is reverted. A scan finds the weaknesses of the shop's *orders* service.

- `demonstration` runs that sequence, reports its `events`, and checks its outcome.
- `orders_scan` runs the scan, and `disk_forecast` the forecast of a generated history.
- `processes` starts and stops the peers, the shop and its customers.
- `failover` kills and restarts the leader, and measures the recovery.
- `shop` implements the shop's services.
- `customers` sends requests to the shop at a constant rate.
- `llm_stub` imitates a language model's API, for trying out faults on streamed responses.
"""
