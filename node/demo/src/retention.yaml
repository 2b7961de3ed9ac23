version: 1
# Nothing is deleted in this mode. See the plan with `trow retention plan`.
mode: plan
delete:
  - { repos: [shop/**], tags: [pr-*], unless: { newest: 1 } }
limits:
  - { repos: [shop/**], size: 100MiB }
  - { repos: [ml/**], size: 25MiB }
