
auth:
  # Require an API key or a token from every client.
  enabled: false
  # A file with a key that this node accepts as the user `admin` with the role `admin`, or with
  # `sha256:` and the key's hash. Create it with `evenkeel auth key new-admin FILE`. The node reads
  # it again when it changes.
  admin_key_file: null
  # JSON Web Tokens are accepted once `keys_file` or `jwks_url` is set.
  jwt:
    # The value that a token's `iss` must have.
    issuer: null
    # A value that a token's `aud` must have.
    audience: null
    # A file with a JSON Web Key Set (JWKS), with PEM public keys, or with an HS256 secret of at
    # least 32 bytes. The node reads it again when it changes.
    keys_file: null
    # The https URL of a JWKS, instead of `keys_file`. Plain http is allowed only on loopback.
    jwks_url: null
    # The CA certificates (PEM) that verify the server of `jwks_url`. The default is the system's.
    jwks_ca_file: null
    # A file with a bearer token for `jwks_url`. It is read for each fetch.
    jwks_token_file: null
    # How often `jwks_url` is fetched. A token with an unknown `kid` also causes a fetch.
    jwks_refresh_ms: 300000
    # The claim with the user's name. Dots separate the names of nested claims.
    user_claim: sub
    # The claim with the user's roles: a list, or a string with spaces between the names.
    # With null, only `role_mappings` gives roles.
    roles_claim: roles
    # Roles for the tokens in which a claim has a value, such as
    # [{ claim: groups, value: /shop/developers, roles: [read-only] }].
    role_mappings: []
    # How long a token is accepted before its `nbf` and after its `exp`, at most 4000.
    leeway_ms: 2000
