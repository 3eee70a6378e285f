# The disk with the data of a service is full. Logs, uploads and databases fail in ways of their own.
# This can stop a database: `--dry-run` names the programs that write to the disk. The folder must be on a volume of its own,
# because the root file system and the peer's are never filled completely. Give a URL whose requests write there.
apiVersion: raftchaos.io/v1
kind: ChaosOrchestration
metadata: {name: disk-full}
spec:
  variables:                        # --set NAME=VALUE
    url: "http://shop.example/"           # your service
    folder: /var/lib/shop                 # on the disk that is filled
  description: Does the service survive a full disk, and continue once space is available again?
  targetNodes: {count: 1}
  steadyState:
    - {name: the service answers, type: http, parameters: {url: "{{ url }}"}, timeoutSeconds: baseline}
  steps:
    - name: the disk is full
      scenario: disk_fill
      durationSeconds: 120
      parameters: {path: "{{ folder }}", full: true}
