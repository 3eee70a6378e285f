# What every installation has: one peer and one operator. Apply ../minimal or ../production instead.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources: [../crds, namespace.yaml, peers.yaml, access.yaml, targets.yaml, role.yaml, users.yaml, operator.yaml, webhook.yaml]
