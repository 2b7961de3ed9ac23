version: 1
groups:
  shop: [shop-dev]
  ml: [ml-dev]
rules:
  # The demo listens only on loopback. Remove this rule to separate the teams.
  - { who: [anyone], can: [push], repos: ["**"] }
  - { who: [group:shop], can: [manage], repos: [shop/**] }
  - { who: [group:ml], can: [manage], repos: [ml/**] }
immutable:
  - { repos: [shop/checkout], tags: [2.*] }
