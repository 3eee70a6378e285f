# Include this file from .gitlab-ci.yml. The job fails if the service does not survive the fault.
chaos:
  image: python:3.15
  timeout: 10 minutes
  script:
    - pip install git+https://HOST/raftchaos.git     # name the repository of raftchaos
    - nohup python3 -m http.server 9001 --bind 127.0.0.1 > service.log 2>&1 &
    - nohup raftchaos peer --config examples/ci/peer.yaml > peer.log 2>&1 &
    - raftchaos status --wait
    - raftchaos run examples/ci/experiment.yaml --timeout 3m --report chaos.xml --report chaos.html
  artifacts:
    when: always
    paths: [chaos.html, peer.log]
    reports: {junit: chaos.xml}
