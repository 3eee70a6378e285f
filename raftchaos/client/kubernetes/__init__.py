"""The way from a workstation to the peers in Kubernetes, with the current context of the user's kubeconfig.

- `kubectl` runs that program, which alone reads the kubeconfig, and so supports every kind of credentials.
- `login` proves to the peers who the user is.
- `port_forward` leads to the API of one voter.
- `gateway` finds the installation, and keeps the login and the forwards working for as long as a command runs.
"""
