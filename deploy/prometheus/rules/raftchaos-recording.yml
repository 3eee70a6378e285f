# Rules for dashboards and your own alerts. The SLO: a peer's traffic is healthy while its health is at least 80.
# A peer without traffic does not count: its score says nothing about the service.
groups:
  - name: raftchaos-recording
    rules:
      - record: job:raftchaos_health_score:min
        expr: >-
          min by (job) (
            raftchaos_health_score{component="total"}
            and ignoring (component) raftchaos_health_score{component="availability"} >= 0
          )
      - record: job:raftchaos_healthy:ratio
        expr: >-
          avg by (job) (
            (raftchaos_health_score{component="total"} >= bool 80)
            and ignoring (component) raftchaos_health_score{component="availability"} >= 0
          )
      - record: job:raftchaos_healthy:ratio_avg1h
        expr: avg_over_time(job:raftchaos_healthy:ratio[1h])
      - record: job:raftchaos_healthy:ratio_avg1d
        expr: avg_over_time(job:raftchaos_healthy:ratio[1d])
      - record: job:raftchaos_requests:rate5m
        expr: sum by (job, status) (rate(raftchaos_requests_total[5m]))
      - record: job:raftchaos_latency_observed_seconds:p95_5m
        expr: histogram_quantile(0.95, sum by (job, le) (rate(raftchaos_latency_observed_seconds_bucket[5m])))
      - record: job:raftchaos_anomalies_unexpected:increase5m
        expr: sum by (job) (increase(raftchaos_anomalies_total{expected="false"}[5m]))
