name: Feature request
description: Describe a task that tidegate makes difficult or impossible.
labels: [enhancement]
body:
  - type: textarea
    id: task
    attributes:
      label: Task
      description: What do you need to do, and how do you do it today?
    validations:
      required: true
  - type: textarea
    id: proposal
    attributes:
      label: Proposal
      description: What should tidegate do?
