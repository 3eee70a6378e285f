apiVersion: v2
name: raftchaos
description: Chaos experiments that end whatever dies, with a verdict you can trust
type: application
version: 0.6.0
appVersion: 0.6.0
kubeVersion: ">=1.28.0-0"
