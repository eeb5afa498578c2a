
# The limits apply to each node separately, and 0 means no limit. A rate allows a burst of one
# period's events. An IPv6 /64 network counts as one address. SIGHUP reloads this section.
firewall:
  # The addresses that may connect to `listen.resp`.
  resp:
    # CIDR blocks or addresses. An empty list admits every address that `deny` does not have.
    allow: []
    # CIDR blocks or addresses that may not connect, even if `allow` has them.
    deny: []
  # The same for `listen.http`.
  http:
    # See firewall.resp.allow.
    allow: []
    # See firewall.resp.deny.
    deny: []
  # The same for `listen.thrift`.
  thrift:
    # See firewall.resp.allow.
    allow: []
    # See firewall.resp.deny.
    deny: []
  # The same for `listen.peer`.
  peer:
    # See firewall.resp.allow.
    allow: []
    # See firewall.resp.deny.
    deny: []
  # Maximum number of open client connections from one address.
  address_connection_count_max: 0
  # Maximum number of new client connections per second from one address.
  address_connection_rate_max: 0
  # Maximum number of requests per second from one address.
  address_request_rate_max: 0
  # Maximum number of connections of one user.
  user_connection_count_max: 0
  # Maximum number of requests per second of one user.
  user_request_rate_max: 0
  # Maximum number of failed logins per minute from one address. Beyond it, only API keys, tokens
  # and credentials that have already worked from that address are checked.
  login_failure_rate_max: 20
  # Commands that nobody may run, for example [FLUSHALL, KEYS, CONFIG SET]. This also turns off the
  # equivalent operations of REST, gRPC and Thrift.
  disabled_commands: []
