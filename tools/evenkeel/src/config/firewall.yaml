
# The limits apply to each node separately, and 0 means no limit. A rate allows a burst of one
# period's events. An IPv6 /64 network counts as one address. SIGHUP reloads this section.
firewall:
  # For each listener, the CIDR blocks or addresses that may connect, and those that may not. An
  # empty `allow` admits every address that `deny` does not have.
  resp:
    allow: []
    deny: []
  http:
    allow: []
    deny: []
  thrift:
    allow: []
    deny: []
  peer:
    allow: []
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
  # Maximum number of failed logins per minute from one address. Beyond it, only credentials that
  # have already worked from that address are checked.
  login_failure_rate_max: 20
  # Commands that nobody may run, for example [FLUSHALL, KEYS, CONFIG SET]. This also turns off the
  # equivalent operations of REST, gRPC and Thrift.
  disabled_commands: []
