name: Feature request
description: Trow cannot do something that you need.
labels: [enhancement]
body:
  - type: textarea
    id: need
    attributes:
      label: What are you trying to do?
      description: Describe the task and your environment, and how you work around the problem today.
    validations:
      required: true
  - type: textarea
    id: proposal
    attributes:
      label: Proposed solution
