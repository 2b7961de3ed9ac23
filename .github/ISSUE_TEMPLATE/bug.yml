name: Bug report
description: Trow does not behave as documented.
labels: [bug]
body:
  - type: markdown
    attributes:
      value: Do not report a vulnerability here. Use "Report a vulnerability" on the Security tab.
  - type: textarea
    id: problem
    attributes:
      label: What happened, and what did you expect?
    validations:
      required: true
  - type: textarea
    id: steps
    attributes:
      label: Steps to reproduce
      description: If possible, use `trow dev`, which runs a local three-node cluster.
    validations:
      required: true
  - type: input
    id: version
    attributes:
      label: Versions
      description: The output of `trow --version`, and the versions of the client and of Kubernetes.
    validations:
      required: true
  - type: textarea
    id: status
    attributes:
      label: Cluster status and logs
      description: The output of `trow cluster status`, and the relevant log lines. Remove tokens and passwords.
      render: text
