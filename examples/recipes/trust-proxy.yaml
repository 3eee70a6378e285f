# A patch that lets a pod trust the proxy, so that its HTTPS calls can get HTTP faults. Fill in your image, container
# and provider, and apply it:
#
#     kubectl -n shop patch deployment checkout --patch-file trust-proxy.yaml
#
# A step then names the provider like this:
#
#     parameters: {externalHost: api.stripe.com, speaksHttp: true, statusCode: 503}
#
# The pod's open connections to that host are closed when the experiment begins. All of its new connections to that port
# pass the proxy, and are closed at the end, so `speaksHttp` must be true for all of them.
#
# A library that bundles its own CAs, such as Stripe's for Python, needs one more mount:
# `subPath: trusted/ca-certificates.crt` at the path of its CA file (`stripe.ca_bundle_path`).
spec:
  template:
    spec:
      volumes: [{name: raftchaos, emptyDir: {}}]          # the peer finds it by this name
      initContainers:
        - name: raftchaos
          image: REGISTRY/raftchaos:0.6.0
          command: [raftchaos, proxy, trust, api.stripe.com]          # more hosts may follow; --ca-file FILE for CAs of your own
          volumeMounts: [{name: raftchaos, mountPath: /raftchaos}]
          securityContext:
            {runAsNonRoot: true, runAsUser: 65532, allowPrivilegeEscalation: false, readOnlyRootFilesystem: true,
             capabilities: {drop: [ALL]}, seccompProfile: {type: RuntimeDefault}}
      containers:
        - name: checkout
          volumeMounts: [{name: raftchaos, subPath: trusted, mountPath: /raftchaos, readOnly: true}]
          env:                                            # those that your language needs
            - {name: SSL_CERT_FILE, value: /raftchaos/ca-certificates.crt}          # Go, Python, Ruby, PHP, .NET, curl
            - {name: REQUESTS_CA_BUNDLE, value: /raftchaos/ca-certificates.crt}     # requests, botocore
            - {name: NODE_EXTRA_CA_CERTS, value: /raftchaos/ca-certificates.crt}
            - {name: JAVA_TOOL_OPTIONS, value: -Djavax.net.ssl.trustStore=/raftchaos/cacerts}
