
# See docs/operations/logging.md. A line goes to every sink that is enabled.
log:
  # Log level: off, error, warn, info, debug or trace. Can be set per module, for example
  # "info,evenkeel_node=debug".
  level: info
  # Format of log messages, one per line: text or json.
  format: text
  # Whether to log to standard error.
  stderr: true
  file:
    # A log file, outside `node.dir`. SIGHUP reopens it.
    path: null
    # Size at which the file is renamed to PATH.1 and a new one is started. 0 disables rotation.
    size_max: 64 MiB
    # Number of renamed files to keep.
    count_max: 5
  audit_file:
    # Like `file.path`, for a file with only the audit events. It gets them whatever `level` is.
    path: null
    # Like `file.size_max`.
    size_max: 64 MiB
    # Like `file.count_max`.
    count_max: 5
  syslog:
    # A syslog server that accepts RFC 5424: udp://HOST:PORT, tcp://HOST:PORT or unix:///PATH.
    address: null
    # daemon, user, or local0 to local7.
    facility: daemon
  otlp:
    # The URL of an OpenTelemetry receiver for OTLP over HTTP, such as https://collector:4318.
    endpoint: null
    # The CA certificates (PEM) that verify the receiver. The default is those of the system.
    ca_file: null
    # A file with headers for each request, one "Name: value" per line, such as a credential.
    headers_file: null
