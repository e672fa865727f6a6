# Users verify a release against this file's path (docs/guide/install.md), so do not rename it.
name: Release

on:
  push:
    tags: ["v*"]

permissions: {}

jobs:
  # This job runs the build tools, so it can neither sign nor publish. It has no cache, so that no
  # earlier run can affect the files.
  build:
    runs-on: ubuntu-24.04
    timeout-minutes: 60
    permissions:
      contents: read
    container: golang:1.27-bookworm
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          fetch-depth: 0 # .ci/release clones the repository, and Go reads its tags.
          persist-credentials: false
      - name: Check that the tag matches the version
        run: |
          want=v$(cat cmd/tidegate/VERSION)
          if [ "$GITHUB_REF_NAME" != "$want" ]; then
            echo "the tag is $GITHUB_REF_NAME, but cmd/tidegate/VERSION requires $want" >&2
            exit 1
          fi
      - name: Let root use the runner's directory with Git
        run: git config --system --add safe.directory "$GITHUB_WORKSPACE"
      - run: apt-get update && apt-get install -y --no-install-recommends jq
      - run: make release
      - uses: actions/upload-artifact@bbbca2ddaa5d8feaa63e36b76fdaad77386f024f # v7.0.0
        with:
          name: release
          path: bin/release
          if-no-files-found: error
          retention-days: 7

  draft:
    needs: build
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    permissions:
      id-token: write # Obtains a short-lived signing certificate.
      attestations: write # Stores the signed provenance.
      contents: write # Creates the release.
    steps:
      - uses: actions/download-artifact@3e5f45b2cfb9172054b4087a40e8e0b5a5461e7c # v8.0.1
        with:
          name: release
          path: release
      - name: Sign the provenance of every file, including SHA256SUMS
        id: attest
        uses: actions/attest@1e69f48acb82d1966a394da916b4c1698aa569d6 # v4.2.2
        with:
          subject-path: release/*
      - name: Create a draft release
        env:
          GH_TOKEN: ${{ github.token }}
          BUNDLE: ${{ steps.attest.outputs.bundle-path }}
        run: |
          cp "$BUNDLE" release/provenance.sigstore.json
          gh release create "$GITHUB_REF_NAME" release/* --repo "$GITHUB_REPOSITORY" \
            --draft --verify-tag --title "tidegate $GITHUB_REF_NAME" \
            --notes "See the [changelog]($GITHUB_SERVER_URL/$GITHUB_REPOSITORY/blob/$GITHUB_REF_NAME/CHANGELOG.md)."
