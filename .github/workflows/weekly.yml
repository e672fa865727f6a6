name: Weekly

on:
  schedule:
    - cron: "23 2 * * 1" # Mondays at 02:23 UTC.
  workflow_dispatch:

permissions:
  contents: read

jobs:
  # This job has no cache, so it reuses no test result and shows that a new machine can run the tests.
  test-all:
    runs-on: ubuntu-24.04
    timeout-minutes: 330 # make test-all takes up to three hours, and GitHub allows six.
    container: # ci.yml explains these settings.
      image: golang:1.27-bookworm
      options: --privileged --cgroupns=host --init
      volumes:
        - /dev:/dev
        - /tmp
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          fetch-depth: 0
          persist-credentials: false
      - name: Let root use the runner's directory with Git
        run: git config --system --add safe.directory "$GITHUB_WORKSPACE"
      - run: make test-all
      - if: failure()
        uses: actions/upload-artifact@bbbca2ddaa5d8feaa63e36b76fdaad77386f024f # v7.0.0
        with:
          name: test-results
          # A fuzz target writes its failing input to testdata/fuzz.
          path: |
            bin/test
            **/testdata/fuzz
          retention-days: 14

  govulncheck:
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    container: golang:1.27-bookworm # The standard library that a release would contain.
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          persist-credentials: false
      - name: Let root use the runner's directory with Git
        run: git config --system --add safe.directory "$GITHUB_WORKSPACE"
      - run: make vuln
