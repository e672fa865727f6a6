name: CI

on:
  push:
    branches: [main]
  pull_request:

permissions:
  contents: read

# A new commit cancels the run of its pull request, but not a run on main.
concurrency:
  group: ci-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

jobs:
  test:
    runs-on: ubuntu-24.04
    timeout-minutes: 120 # .ci/run takes up to 70 minutes on two cores.
    container:
      # The tests need root, and the routers in the versions of Debian 12.
      image: golang:1.27-bookworm
      # The tests create namespaces, mounts and cgroups. The init process reaps killed daemons.
      options: --privileged --cgroupns=host --init
      volumes:
        - /dev:/dev # New loop devices appear only in the host's /dev.
        - /tmp # The tests' Docker daemon cannot put overlays on the container's own overlay.
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          fetch-depth: 0 # The upgrade tests build the last release.
          persist-credentials: false
      - name: Let root use the runner's directory with Git
        run: git config --system --add safe.directory "$GITHUB_WORKSPACE"
      - name: Read the Go version
        id: go
        run: echo "version=$(go env GOVERSION)" >>"$GITHUB_OUTPUT"
      # There are no restore-keys, because nothing removes obsolete tools from a restored cache.
      - uses: actions/cache@27d5ce7f107fe9357f9df03efb73ab90386fccae # v5.0.5
        with:
          key: ci-${{ steps.go.outputs.version }}-${{ hashFiles('go.sum', '.ci/tools.*', 'integration/upgrade/build.go') }}
          path: |
            ~/.cache/tidegate
            ~/.cache/go-build
            /go/pkg/mod
      - run: .ci/run
      - if: failure()
        uses: actions/upload-artifact@bbbca2ddaa5d8feaa63e36b76fdaad77386f024f # v7.0.0
        with:
          name: test-results
          path: bin/test
          retention-days: 14
