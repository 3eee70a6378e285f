# Scrapes the peers. Keep one of the two ways of finding them; raftchaos-kubernetes.yml has a third.
# Every peer exports the cluster-wide gauges: read them with `max by (job, …)` and their labels.
global:
  scrape_interval: 5s
  evaluation_interval: 5s
rule_files:
  - rules/raftchaos-*.yml
alerting:
  alertmanagers:
    - static_configs: [{targets: ["127.0.0.1:9093"]}]
scrape_configs:
  # 1. By their addresses.
  - job_name: raftchaos
    metrics_path: /metrics
    scheme: https
    tls_config: {ca_file: /etc/prometheus/raftchaos-ca.pem}  # raftchaos ca show --pem
    authorization: {credentials_file: /etc/prometheus/raftchaos-token}  # raftchaos token create prometheus, before the @
    static_configs:
      - targets: ["127.0.0.1:7480", "127.0.0.1:7482", "127.0.0.1:7484"]

  # 2. From a file that you keep up to date; Prometheus reads it again when it changes:
  #    [{"targets": ["10.0.0.5:7480"], "labels": {"zone": "eu-1"}}]
  - job_name: raftchaos-file
    metrics_path: /metrics
    scheme: https
    tls_config: {ca_file: /etc/prometheus/raftchaos-ca.pem}
    authorization: {credentials_file: /etc/prometheus/raftchaos-token}
    file_sd_configs:
      - files: ["/etc/prometheus/raftchaos/*.json"]
