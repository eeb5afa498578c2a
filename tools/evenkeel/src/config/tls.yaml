
# The files are in PEM format; `evenkeel certs` creates them. A node reloads them when they change,
# and SIGHUP reloads this section.
tls:
  # This node's certificate, followed by any intermediate certificates. null turns TLS off.
  cert_file: null
  # The certificate's private key, not encrypted. null means that it is in `cert_file`.
  key_file: null
  # The CA certificates that verify other nodes and client certificates.
  ca_file: null
  # The client listeners that use TLS once `cert_file` is set.
  listeners: [resp, http, thrift]
  # Whether clients of those listeners present a certificate: off, optional or required.
  client_certificates: off
  # Mutual TLS between nodes: off, accept (dial in plain text, accept both), prefer (dial with TLS,
  # accept both) or require. In a running cluster, complete each step on all nodes before the next.
  peer: off
