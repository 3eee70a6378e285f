# Another program on the same node takes CPU time and the disk, as on an oversubscribed cloud host.
apiVersion: raftchaos.io/v1
kind: ChaosOrchestration
metadata: {name: noisy-neighbor}
spec:
  variables:                        # --set NAME=VALUE
    url: "http://shop.example/"           # your service
    folder: /var/tmp                      # on the disk that your service uses
  description: Is the service fast enough beside a noisy neighbor?
  targetNodes: {count: 1}
  steadyState:
    - name: the service answers in time
      type: http
      parameters: {url: "{{ url }}"}
      timeoutSeconds: baseline      # twice the usual response time, plus one second
  steps:
    - name: noise
      durationSeconds: 120
      faults:
        - {type: cpu_load, parameters: {percent: 70}}
        - {type: disk_io_load, parameters: {path: "{{ folder }}", workers: 2}}
