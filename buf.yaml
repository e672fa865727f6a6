# Lint and breaking-change rules for the .proto files. The module deliberately has no dependencies,
# so that buf works without network access or an account.
version: v2
modules:
  - path: proto
lint:
  use:
    - STANDARD
breaking:
  # Check both the wire and the JSON encoding. Later builds read the raft log from disk, and
  # detectors that use the public API are not rebuilt together with tidegate.
  use:
    - WIRE_JSON
