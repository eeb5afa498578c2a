
auth:
  # Require an API key or a token from every client.
  enabled: false
  # A file with a key that this node accepts as the user `admin` with the role `admin`, or with
  # `sha256:` and the key's hash. Create it with `evenkeel auth key new-admin FILE`. The node reads
  # it again when it changes.
  admin_key_file: null
