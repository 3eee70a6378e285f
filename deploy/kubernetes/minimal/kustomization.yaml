# To try it: one peer and one operator. kubectl apply -k deploy/kubernetes/minimal
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources: [../base]
images:
  - {name: raftchaos, newName: raftchaos, newTag: 0.6.0} # your registry's
