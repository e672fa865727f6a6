# What the linters hold us to. An exclusion needs a reason beside it, here or, for one
# line of code, after the linter's name in a nolint comment (nolintlint sees to that).
version: "2"

run:
  # With an empty cache it compiles everything, on processors that it shares with the tests.
  timeout: 45m
  # go.mod may not change because somebody ran the linter.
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
        # Printing to the user's terminal or pipe: when that is gone nobody is left to tell.
        - fmt.Fprint
        - fmt.Fprintf
        - fmt.Fprintln
    exhaustive:
      # A default clause is an answer for the unknown; without one every constant must be named.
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
      # A hint, not an aim: one algorithm stays in one function, and a plain switch of 20 cases is simple.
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
      # One key style, and a message that can be searched for.
      no-mixed-args: true
      no-global: all
      static-msg: true
      key-naming-case: snake
    staticcheck:
      checks:
        - all
        # Package comments and names are judged by revive, once is enough.
        - -ST1000
        - -ST1003
        - -ST1020
        - -ST1021
        - -ST1022
        # Quick fixes are offers that an editor makes, not findings.
        - -QF*
  exclusions:
    # Code that bears the "Code generated … DO NOT EDIT." line: its form is protoc's.
    generated: strict
    rules:
      # The clock is forbidden in the pure packages, and only there.
      - linters: [forbidigo]
        text: this package is pure
        path-except: ^(policy|bgp/flowspec|bgp/wanted|bgp/profile|bgp/render)/
      # Purity is promised for what ships; a test may measure how long it took.
      - linters: [forbidigo]
        text: this package is pure
        path: _test\.go$
      # Tests: a table that several tests share is a constant that Go cannot spell, and
      # closing what a test opened can fail only after the test has said all it knows.
      - linters: [gochecknoglobals]
        path: _test\.go$
      - linters: [errcheck]
        path: _test\.go$
        source: \.Close\(
      # A type assertion that panics fails its test, with the line that a check would name.
      - linters: [errcheck]
        path: _test\.go$
        text: ^Error return value is not checked$
      # A test's steps read better in one piece than cut up by their branches.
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
