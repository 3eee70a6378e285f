# Scrapes what `kubectl apply -k deploy/kubernetes/production` starts. It asks the voters by the names that their
# certificates have. Give it the cluster's CA and a token (docs/guides/dashboards.md), and let its service account list pods.
global:
  scrape_interval: 5s
  evaluation_interval: 5s
rule_files:
  - rules/raftchaos-*.yml
alerting:
  alertmanagers:
    - static_configs: [{targets: ["alertmanager:9093"]}]
scrape_configs:
  - job_name: raftchaos
    metrics_path: /metrics
    scheme: https
    tls_config: {ca_file: /etc/prometheus/raftchaos-ca.pem}
    authorization: {credentials_file: /etc/prometheus/raftchaos-token}
    kubernetes_sd_configs:
      - role: pod
        namespaces: {names: [raftchaos, raftchaos-nodes]}
    relabel_configs:
      - {source_labels: [__meta_kubernetes_pod_container_port_name], regex: api, action: keep}
      - source_labels: [__meta_kubernetes_pod_controller_kind, __meta_kubernetes_pod_name]
        regex: StatefulSet;(.+)
        replacement: $1.raftchaos.raftchaos.svc:7480
        target_label: __address__
      - {source_labels: [__meta_kubernetes_pod_name], target_label: pod}
      - {source_labels: [__meta_kubernetes_namespace], target_label: namespace}
  - job_name: raftchaos-operator
    metrics_path: /metrics
    scheme: https
    tls_config: {insecure_skip_verify: true} # only the API server knows its certificate; there is nothing secret here
    kubernetes_sd_configs:
      - role: pod
        namespaces: {names: [raftchaos]}
    relabel_configs:
      - {source_labels: [__meta_kubernetes_pod_label_app_kubernetes_io_name], regex: raftchaos-operator, action: keep}
      - {source_labels: [__meta_kubernetes_pod_name], target_label: pod}
