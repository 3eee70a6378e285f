# A whole zone is gone: the services on its nodes are unreachable. Label each node with its zone: raftchaos peer --label zone=a
apiVersion: raftchaos.io/v1
kind: ChaosOrchestration
metadata: {name: zone-outage}
spec:
  variables:                        # --set NAME=VALUE
    url: "http://shop.example/"           # your service
    zone: a
  description: Does the service survive the loss of a zone?
  targetNodes: {selector: {zone: "{{ zone }}"}}
  steadyState:
    - {name: the service answers, type: http, parameters: {url: "{{ url }}"}, timeoutSeconds: baseline}
  recoveryTimeoutSeconds: 60
  steps:
    - name: the zone is gone
      durationSeconds: 120
      faults:
        - {type: reset_peer}        # connections that are open
        - {type: connection_refused}            # and new ones, at all proxies of these nodes
