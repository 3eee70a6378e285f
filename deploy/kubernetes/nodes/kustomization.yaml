# A peer on every node, with the right to do everything there. Part of ../production, or alone:
# kubectl apply -k deploy/kubernetes/nodes
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources: [nodes.yaml]
images:
  - {name: raftchaos, newName: raftchaos, newTag: 0.6.0} # your registry's
