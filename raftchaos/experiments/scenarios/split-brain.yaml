# One member of your cluster cannot reach the others, while clients still can. If it keeps confirming writes, they are lost when
# it rejoins. So this writes numbered records to that member, and reads them back afterwards. Adapt the request to your service.
apiVersion: raftchaos.io/v1
kind: ChaosOrchestration
metadata: {name: split-brain}
spec:
  variables:                        # --set NAME=VALUE
    node: database-1                      # the node of the member that is cut off, at best the leader
    others: [database-2.example, database-3.example]  # the hosts of the other members
    writeUrl: "http://database-1.example/records"     # stores the body of a POST through that member
    readUrl: "http://database-1.example/records"      # lists all records
  description: Does a member that is cut off confirm writes that the cluster then loses?
  targetNodes: {names: ["{{ node }}"]}
  load:
    - name: writes
      url: "{{ writeUrl }}"
      method: POST
      body: "{record}"
      requestsPerSecond: 10
      audit: {read: "{{ readUrl }}"}
  steadyState:
    - name: the member accepts writes
      type: traffic
      parameters: {load: writes}
      expect: {maxErrorRate: 0.05}
      during: [before, after]       # while it is cut off, it is right to refuse them
  steps:
    - name: cut off
      scenario: partition
      durationSeconds: 60
      parameters: {hosts: "{{ others }}"}
    - name: one-way partition       # worse than a clean cut
      scenario: partition
      durationSeconds: 60
      parameters: {hosts: "{{ others }}", direction: incoming}
