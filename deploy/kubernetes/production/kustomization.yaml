# Three voters, a peer on every node that injects faults into pods, two operators.
# kubectl apply -k deploy/kubernetes/production
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources: [../base, ../nodes, disruptions.yaml]
images:
  - {name: raftchaos, newName: raftchaos, newTag: 0.6.0} # your registry's
replicas:
  - {name: raftchaos, count: 3}
  - {name: raftchaos-operator, count: 2}
