# The linter configuration. Every exclusion needs a reason, either here or after the linter's name
# in a nolint comment. nolintlint enforces the latter.
version: "2"

run:
  # These tags only add test files, so one run sees the tests of every step.
  build-tags: [root, slow]
  # Running the linter must not change go.mod.
  modules-download-mode: readonly

linters:
  default: none
  enable:
    - errcheck
    - errorlint
    - exhaustive
    - forbidigo
    - gochecknoglobals
    - gochecknoinits
    - gocyclo
    - govet
    - ineffassign
    - misspell
    - nolintlint
    - revive
    - sloglint
    - staticcheck
    - unparam
    - unused
    - usetesting
  settings:
    misspell:
      ignore-rules: [overblocking] # the usual term for a filter that drops legitimate traffic
    errcheck:
      check-type-assertions: true
      exclude-functions:
        # If the user's terminal or pipe is closed, there is nowhere to report the error.
        - fmt.Fprint
        - fmt.Fprintf
        - fmt.Fprintln
    exhaustive:
      # A default clause handles unknown values. A switch without one must list every constant.
      default-signifies-exhaustive: true
    forbidigo:
      analyze-types: true
      forbid:
        - pattern: ^time\.(Now|Since|Until|Sleep|After|AfterFunc|NewTimer|NewTicker|Tick)$
          pkg: ^time$
          msg: this package is pure; the caller hands in the time
        - pattern: ^net\.(IP|IPNet|IPMask|ParseIP|ParseCIDR|IPv4|CIDRMask)$
          pkg: ^net$
          msg: use netip.Addr and netip.Prefix
        - pattern: ^synctest\.Test$
          pkg: ^testing/synctest$
          msg: use faketime.Test; synctest.Test can crash under the race detector
    gocyclo:
      # The limit is generous, so that one algorithm or a plain switch of 20 cases can stay in one
      # function.
      min-complexity: 25
    nolintlint:
      require-explanation: true
      require-specific: true
    revive:
      enable-all-rules: false
      rules:
        - name: blank-imports
        - name: context-as-argument
        - name: dot-imports
        - name: error-naming
        - name: error-return
        - name: error-strings
        - name: errorf
        - name: exported
        - name: increment-decrement
        - name: indent-error-flow
        - name: package-comments
        - name: range
        - name: receiver-naming
        - name: redefines-builtin-id
        - name: superfluous-else
        - name: time-naming
        - name: unexported-return
        - name: unreachable-code
        - name: var-declaration
        - name: var-naming
    sloglint:
      # Require one style of keys, and constant messages that can be searched for.
      no-mixed-args: true
      no-global: all
      static-msg: true
      key-naming-case: snake
    staticcheck:
      checks:
        - all
        # revive already checks package comments and names.
        - -ST1000
        - -ST1003
        - -ST1020
        - -ST1021
        - -ST1022
        # Quick fixes are suggestions for editors, not findings.
        - -QF*
  exclusions:
    # Skip files with the line "Code generated ... DO NOT EDIT."
    generated: strict
    rules:
      # Only the pure packages must not read the clock.
      - linters: [forbidigo]
        text: this package is pure
        path-except: ^(policy|bgp/flowspec|bgp/wanted|bgp/profile|bgp/config|internal/config/spelling)/
      # Tests of pure packages may measure their own duration.
      - linters: [forbidigo]
        text: this package is pure
        path: _test\.go$
      # Go has no constant tables, so tests share tables as global variables. A test may ignore the
      # error of Close, which comes after its checks.
      - linters: [gochecknoglobals]
        path: _test\.go$
      - linters: [errcheck]
        path: _test\.go$
        source: \.Close\(
      # A failed type assertion panics, which fails the test and reports the line.
      - linters: [errcheck]
        path: _test\.go$
        text: ^Error return value is not checked$
      # The interface policy.Change prescribes the result, also for changes that cannot fail.
      - linters: [unparam]
        path: ^policy/
        text: \.applyTo - result 0
      # A test is easier to read as one function than split up by its branches.
      - linters: [gocyclo]
        path: _test\.go$

formatters:
  enable:
    - gofumpt
  settings:
    gofumpt:
      module-path: github.com/tidegate/tidegate
      extra-rules: false
  exclusions:
    generated: strict

issues:
  # All of them, every time; the defaults would hide the fourth of a kind.
  max-issues-per-linter: 0
  max-same-issues: 0
  uniq-by-line: false
