"""A Hetzner project with room for one server. /userdata returns that server's user data, or the file /run/userdata if it exists."""

import json
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path
from typing import Any

OVERRIDE = Path("/run/userdata")
servers: list[dict[str, Any]] = []


class Handler(BaseHTTPRequestHandler):
    def send(self, status: int, text: str) -> None:
        self.send_response(status)
        self.send_header("Content-Length", str(len(text.encode())))
        self.end_headers()
        self.wfile.write(text.encode())

    def do_GET(self) -> None:
        if self.path == "/userdata":
            text = OVERRIDE.read_text() if OVERRIDE.exists() else "".join(server["user_data"] for server in servers)
            self.send(200 if text else 204, text)
        elif self.path.startswith("/v1/actions/"):
            self.send(200, json.dumps({"action": {"status": "success"}}))
        elif self.path.startswith("/v1/servers?"):
            self.send(200, json.dumps({"servers": servers}))
        elif self.path == "/v1/servers/1" and servers:
            self.send(200, json.dumps({"server": servers[0]}))
        else:
            self.send(404, json.dumps({"error": {"code": "not_found"}}))

    def do_POST(self) -> None:
        servers.append({**json.loads(self.rfile.read(int(self.headers["Content-Length"]))), "id": 1})
        self.send(201, json.dumps({"server": servers[0], "action": {"id": 1}}))

    def do_DELETE(self) -> None:
        servers.clear()
        self.send(200, "{}")


HTTPServer(("", 8099), Handler).serve_forever()
