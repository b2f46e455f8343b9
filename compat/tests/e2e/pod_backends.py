"""An admission webhook and an aggregated server on port 8443. The argument is a file with certificate and key."""

import json
import ssl
import sys
from http.server import BaseHTTPRequestHandler
from socketserver import ThreadingTCPServer


class Handler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"

    def do_GET(self):
        if "/whoami" in self.path:
            self.answer({"user": self.headers["X-Remote-User"]})
        else:
            self.answer({"kind": "APIResourceList", "groupVersion": "pod.example.com/v1", "resources": []})

    def do_POST(self):
        review = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
        request = review.pop("request")
        review["response"] = {"uid": request["uid"], "allowed": True}
        if request.get("name") == "bad":
            review["response"].update(allowed=False, status={"message": "the pod says no"})
        self.answer(review)

    def answer(self, value):
        body = json.dumps(value).encode()
        self.send_response(200)
        self.send_header("Content-Type", "application/json")
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)


tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
tls.load_cert_chain(sys.argv[1])
# HTTPServer would look up its own name, and the pod reaches no DNS server.
server = ThreadingTCPServer(("", 8443), Handler)
server.socket = tls.wrap_socket(server.socket, server_side=True, do_handshake_on_connect=False)
server.serve_forever()
