# DNS lookups fail. Open connections keep working, and so do cached names, for a while.
apiVersion: raftchaos.io/v1
kind: ChaosOrchestration
metadata: {name: dns-failure}
spec:
  variables:                        # --set NAME=VALUE
    url: "http://shop.example/"           # your service
  description: Does the service work while names cannot be looked up?
  targetNodes: {count: 1}
  steadyState:
    - {name: the service answers, type: http, parameters: {url: "{{ url }}"}, timeoutSeconds: baseline}
  steps:
    - {name: name servers refuse, scenario: dns_failure, durationSeconds: 60, parameters: {mode: refused}}
    - {name: name servers are silent, scenario: dns_failure, durationSeconds: 60, parameters: {mode: timeout}}
