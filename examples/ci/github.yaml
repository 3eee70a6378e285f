# Copy to .github/workflows/chaos.yaml. The job fails if the service does not survive the fault.
name: chaos
on:
  pull_request:
  schedule: [{cron: "0 3 * * *"}]
jobs:
  slow-network:
    runs-on: ubuntu-latest
    timeout-minutes: 10
    steps:
      - uses: actions/checkout@v7
      - uses: actions/setup-python@v7
        with: {python-version: "3.15"}
      - run: pip install git+https://HOST/raftchaos.git     # name the repository of raftchaos
      - name: Start the service, and a peer with a proxy in front of it
        run: |
          nohup python3 -m http.server 9001 --bind 127.0.0.1 > service.log 2>&1 &
          nohup raftchaos peer --config examples/ci/peer.yaml > peer.log 2>&1 &
          raftchaos status --wait
      - name: Run the experiment
        run: raftchaos run examples/ci/experiment.yaml --timeout 3m --report chaos.md --report chaos.html
      - name: Show the report on the page of the job
        if: always()
        run: cat chaos.md >> "$GITHUB_STEP_SUMMARY"
      - uses: actions/upload-artifact@v7
        if: always()
        with:
          name: chaos
          path: |
            chaos.*
            peer.log
