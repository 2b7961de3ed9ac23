# Nightly backups to an S3-compatible store with a private CA.
backup:
  enabled: true
  url: s3://backups/trow
  env: { AWS_ENDPOINT_URL: "https://minio.example.com:9000" }
  existingSecret: s3-credentials
  caSecret: s3-ca
crds: { install: false }
