"""The procedures that test a deployment: `readiness`, `start` and `stop`. They share the state in `service`."""
