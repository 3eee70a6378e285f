# A client whose clock is three weeks ahead sees which certificates expire by then. The program is an executable in the
# --plugins folder of the peer; it should connect to your service by TLS, again and again.
apiVersion: raftchaos.io/v1
kind: ChaosOrchestration
metadata: {name: certificate-expiry}
spec:
  variables:                        # --set NAME=VALUE
    prometheus: "http://prometheus:9090"
    alert: CertificateEndsSoon
    program: connect-by-tls
    address: "127.0.0.1:443"
  description: Does an alert fire for a certificate that expires within three weeks?
  targetNodes: {count: 1}
  steadyState:
    - name: accepts connections     # a service that is down would make the alert fire too
      type: tcp
      parameters: {address: "{{ address }}"}
    - name: pager                   # it must fire while the client fails
      type: alert
      parameters: {url: "{{ prometheus }}", names: ["{{ alert }}"]}
      during: [before]
  steps:
    - name: in three weeks
      scenario: clock_offset
      durationSeconds: 300
      parameters: {command: ["{{ program }}"], offsetSeconds: 1814400}
  assertions:
    - {probe: pager, maxDetectionSeconds: 300}
