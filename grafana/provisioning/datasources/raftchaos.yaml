# Lives beside other data sources: it has a name of its own and is no default. If you have a Prometheus that scrapes the
# peers already, leave this file out and choose that one in the dashboards.
# The data source of the dashboards: a Prometheus that scrapes the peers with the exported prometheus/raftchaos.yml.
apiVersion: 1
datasources:
  - name: raftchaos
    uid: raftchaos-prometheus
    type: prometheus
    access: proxy
    url: http://127.0.0.1:9090
    jsonData: {timeInterval: 5s}  # its scrape_interval: rates are taken over four of them
