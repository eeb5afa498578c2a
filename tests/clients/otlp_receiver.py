"""Receives OTLP logs on loopback: `otlp_receiver.py PORT OUTPUT [CERTIFICATE KEY]`.

It appends one JSON line for each log record to OUTPUT. It answers its first request
with 503, and rejects the requests that have no `Authorization` header.
"""

import json
import ssl
import sys
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

from opentelemetry.proto.collector.logs.v1.logs_service_pb2 import (
    ExportLogsServiceRequest,
)
from opentelemetry.proto.logs.v1.logs_pb2 import SeverityNumber


def attributes(pairs):
    return {it.key: getattr(it.value, it.value.WhichOneof("value")) for it in pairs}


def records(request):
    for resource in request.resource_logs:
        for scope in resource.scope_logs:
            for record in scope.log_records:
                yield {
                    "resource": attributes(resource.resource.attributes),
                    "scope": scope.scope.name,
                    "time_ns": record.time_unix_nano,
                    "severity": SeverityNumber.Name(record.severity_number),
                    "body": record.body.string_value,
                    "attributes": attributes(record.attributes),
                }


class Handler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    is_first = True

    def do_POST(self):
        body = self.rfile.read(int(self.headers["Content-Length"]))
        self.send_response(self.export(body))
        self.send_header("Content-Length", "0")
        self.end_headers()

    def export(self, body):
        assert self.path == "/v1/logs"
        assert self.headers["Content-Type"] == "application/x-protobuf"
        if Handler.is_first:
            Handler.is_first = False
            return 503
        credential = self.headers["Authorization"]
        if credential is None:
            return 401
        with open(sys.argv[2], "a") as output:
            for record in records(ExportLogsServiceRequest.FromString(body)):
                print(json.dumps({**record, "credential": credential}), file=output)
        return 200


server = ThreadingHTTPServer(("127.0.0.1", int(sys.argv[1])), Handler)
if len(sys.argv) > 3:
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(sys.argv[3], sys.argv[4])
    server.socket = context.wrap_socket(server.socket, server_side=True)
server.serve_forever()
