# Partitions of Kafka get another leader: for a while they have none, and then clients still go to the old one.
apiVersion: raftchaos.io/v1
kind: ChaosOrchestration
metadata: {name: kafka-leader-moves}
spec:
  variables:                        # --set NAME=VALUE
    url: "http://shop.example/"           # your service
    proxy: kafka                          # added with --cluster
    topic: "*"                            # whose leaders move
  description: Does the service survive while the leaders of its partitions move?
  steadyState:
    - {name: the service answers, type: http, parameters: {url: "{{ url }}"}, timeoutSeconds: baseline}
  steps:
    - name: there is no leader
      scenario: kafka_error
      durationSeconds: 10           # a dead broker is missed after 9 s: broker.session.timeout.ms
      parameters: {proxy: "{{ proxy }}", error: leader_not_available, match: {topic: "{{ topic }}"}}
    - name: the old leader refuses
      scenario: kafka_error
      durationSeconds: 10           # usually shorter, but the probe tolerates one outage of up to 5 s
      parameters: {proxy: "{{ proxy }}", error: not_leader_or_follower, match: {topic: "{{ topic }}"}}
