
log:
  # Log level: off, error, warn, info, debug or trace. Can be set per module, for example
  # "info,evenkeel_node=debug".
  level: info
  # Format of log messages on stderr, one per line: text or json.
  format: text
