# The values from which evenkeel.yaml is rendered. After a change, run `deploy/check.sh --rewrite`.
auth:
  secretName: evenkeel-admin
backup:
  enabled: true
