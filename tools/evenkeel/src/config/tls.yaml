
tls:
  cert_file: null
