# The values from which the manifests are rendered. After a change, run `deploy/check.sh --rewrite`.
auth:
  secretName: evenkeel-admin
backup:
  enabled: true
