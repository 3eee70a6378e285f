# Copy to .github/workflows/scan.yaml. The check fails if the scan finds a weakness.
# The service here is the shop of the demo, which has three. Replace the two commands that start it with yours.
name: scan
on: pull_request
permissions:
  contents: read
jobs:
  scan:
    runs-on: ubuntu-latest
    timeout-minutes: 15
    steps:
      - uses: actions/checkout@v7
      - uses: actions/setup-python@v7
        with: {python-version: "3.15"}
      - run: pip install git+https://HOST/raftchaos.git     # name the repository of raftchaos
      - name: Start the dependencies of the service
        run: |
          nohup python3 -m raftchaos.cli.demo.shop payments --port 9001 --database payments.db > payments.log 2>&1 &
          curl --silent --retry 30 --retry-delay 1 --retry-connrefused --output /dev/null http://127.0.0.1:9001/
      - name: Scan the service
        run: |
          raftchaos scan --url 'POST http://127.0.0.1:8080/orders' --timeout 3s \
            --report scan.md --report scan.xml --report scan.html \
            -- python3 -m raftchaos.cli.demo.shop orders --port 8080 --payments 127.0.0.1:9001
      - name: Show the report on the page of the job
        if: always()
        run: cat scan.md >> "$GITHUB_STEP_SUMMARY"
      - uses: actions/upload-artifact@v7
        if: always()
        with:
          name: scan
          path: scan.*
