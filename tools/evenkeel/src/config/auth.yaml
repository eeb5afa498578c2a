
auth:
  # Require an API key or a token from every client.
  enabled: false
