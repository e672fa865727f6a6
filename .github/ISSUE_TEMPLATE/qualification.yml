name: Router qualification
description: Share what `tidegate router qualify` measured on your router, whether it passed or failed.
title: "Qualification: "
body:
  - type: markdown
    attributes:
      value: >-
        The guide explains how to [qualify a router](https://github.com/tidegate/tidegate/blob/main/docs/guide/routers.md#qualify-a-router).
        Issues are public, so remove secrets, and any names and addresses that you want to keep private.
  - type: input
    id: model
    attributes:
      label: Router
      description: The vendor, the model, and the line card of the tested interface. Say so if the router is virtual.
    validations:
      required: true
  - type: input
    id: software
    attributes:
      label: Router software
      description: The operating system and its exact version.
    validations:
      required: true
  - type: input
    id: version
    attributes:
      label: tidegate version
      description: The output of `tidegate version`.
    validations:
      required: true
  - type: textarea
    id: results
    attributes:
      label: Results
      description: The command `tidegate router qualify` with your flags, and its complete output.
      render: text
    validations:
      required: true
  - type: textarea
    id: profile
    attributes:
      label: Measured profile
      description: The Profile document in the file that `--out` wrote, if it has one.
      render: yaml
  - type: textarea
    id: configuration
    attributes:
      label: Router configuration
      description: Did the output of `tidegate router setup` load unchanged? List your changes, and any session resets or other side effects.
