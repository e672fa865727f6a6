name: Bug report
description: Report a fault in tidegate or in its manual.
labels: [bug]
body:
  - type: markdown
    attributes:
      value: >-
        Issues are public, so remove secrets and your customers' names and addresses. If a rule acted on a protected address or outlived its withdrawal,
        [report it privately](https://github.com/tidegate/tidegate/security/policy).
  - type: input
    id: version
    attributes:
      label: Version
      description: The output of `tidegate version`.
    validations:
      required: true
  - type: textarea
    id: problem
    attributes:
      label: Problem
      description: What did you do, what did you expect, and what happened instead?
    validations:
      required: true
  - type: textarea
    id: setup
    attributes:
      label: Installation
      description: The operating system, the number of nodes, and the routers and detectors involved.
  - type: textarea
    id: output
    attributes:
      label: Output and logs
      description: Include `tidegate cluster status` if a node is running.
      render: text
