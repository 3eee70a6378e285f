# One member of your cluster cannot reach the others, while clients still can. Name the hosts of the others.
apiVersion: raftchaos.io/v1
kind: ChaosOrchestration
metadata: {name: split-brain}
spec:
  variables:                        # --set NAME=VALUE
    url: "http://shop.example/"           # your service
    others: [database-2.example, database-3.example]  # the hosts of the other members
  description: Do two halves of a cluster both believe that they lead?
  targetNodes: {count: 1}
  steadyState:
    - {name: the service answers, type: http, parameters: {url: "{{ url }}"}, timeoutSeconds: baseline}
  steps:
    - name: cut off
      scenario: partition
      durationSeconds: 60
      parameters: {hosts: "{{ others }}"}
    - name: one-way partition       # worse than a clean cut
      scenario: partition
      durationSeconds: 60
      parameters: {hosts: "{{ others }}", direction: incoming}
