# Loads the dashboards from the folder to which `raftchaos dashboards export` wrote them.
apiVersion: 1
providers:
  - name: raftchaos
    folder: raftchaos
    type: file
    allowUiUpdates: false
    options: {path: "/etc/raftchaos/monitoring/dashboards"}
