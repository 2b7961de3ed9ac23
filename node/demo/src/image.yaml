version: 1
default: deny
forbidTags: [latest]
allow:
  - image: REGISTRY/shop/**
    signedBy: [release]
  - image: REGISTRY/ml/**
    requireDigest: true
    require: [exists]
  - image: REGISTRY/demo/**
  - image: upstream.example/**
keys:
  release: |
    PUBLIC_KEY
