# Declared policies as mappings and as strings, with robot accounts, a pin and confirmations.
remotes:
  old: { endpoint: "https://old.example.com" }
policies:
  access:
    version: 1
    issuers:
      github: { url: "https://token.actions.githubusercontent.com", audience: trow }
    groups:
      builders: [{ issuer: github, claims: { repository_id: "1234567890" } }]
    rules:
      - { who: [anyone], can: [pull], repos: [f/**] }
      - { who: ["group:builders"], can: [push], repos: [team-a/**] }
      - { who: [robot+deploy], can: [pull], repos: ["**"] }
  image: |
    # A string keeps its comments.
    version: 1
    mode: warn

    allow:
      - image: trow.internal/**
  retention:
    version: 1
    delete:
      - { repos: [team-a/**], tags: [pr-*], unless: { newest: 1000000 } }
    keep:
      - { tags: ["1.0", "on", "007", 2027-12-31] }
  replication:
    version: 1
    rules:
      base: { mode: copy, from: old, repos: [base/**] }
  holdReplication: true
  pins: [docker.io/library/nginx:1.29]
  confirm: { adopt: [robot/ci] }
robots:
  - { name: ci, groups: [builders], expires: 2099-12-31, existingSecret: trow-robots, secretKey: ci, overlap: 1h }
  - { name: deploy, expires: never, existingSecret: trow-robots, secretKey: deploy }
crds: { install: false }
