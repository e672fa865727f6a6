# Dependabot cannot read .ci/tools.mod. docs/contributing/changes.md explains how to upgrade tools.
version: 2
updates:
  - package-ecosystem: gomod
    directory: /
    schedule:
      interval: weekly
    commit-message:
      prefix: go.mod
    ignore:
      # GoBGP v4.13.0 does not compile with later versions of bart.
      - dependency-name: github.com/gaissmai/bart
        versions: [">= 0.31.0"]
    groups:
      libraries:
        patterns: ["*"]
        # These get their own pull requests. The first two need `make generate`, and the others
        # determine how a node behaves towards routers and other nodes.
        exclude-patterns:
          - google.golang.org/protobuf
          - github.com/grpc-ecosystem/grpc-gateway/*
          - github.com/osrg/gobgp/*
          - "*raft*"
  - package-ecosystem: github-actions
    directory: /
    schedule:
      interval: monthly
    commit-message:
      prefix: ci
    groups:
      actions:
        patterns: ["*"]
