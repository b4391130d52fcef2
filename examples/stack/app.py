"""A page that counts its visits in PostgreSQL. libpq takes the connection settings from the environment."""

import os
import signal
import sys
from contextlib import closing
from http.server import BaseHTTPRequestHandler
from socketserver import ThreadingTCPServer

import psycopg2  # type: ignore


def query(sql: str) -> int:
    with closing(psycopg2.connect(connect_timeout=30)) as connection, connection, connection.cursor() as cursor:
        cursor.execute(sql)
        return int(cursor.fetchone()[0])


class Handler(BaseHTTPRequestHandler):
    def do_GET(self) -> None:
        record = "INSERT INTO visits DEFAULT VALUES;" if self.path == "/" else ""
        try:
            visits = query(record + "SELECT count(*) FROM visits")
        except psycopg2.Error as error:
            self.log_error("%s", error)
            self.send_error(503, "database unavailable")
            return
        body = f"{os.environ['GREETING']}\ninstance: {os.environ['NOMAD_ALLOC_INDEX']}\nvisits: {visits}\n".encode()
        self.send_response(200)
        self.send_header("Content-Type", "text/plain; charset=utf-8")
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)


# A container's program is PID 1, which receives only the signals that it handles.
signal.signal(signal.SIGTERM, lambda *_: sys.exit())
# The lock keeps two instances from creating the table at once.
query("SELECT pg_advisory_xact_lock(1); CREATE TABLE IF NOT EXISTS visits (at timestamptz DEFAULT now()); SELECT 1")
ThreadingTCPServer.allow_reuse_address = True
ThreadingTCPServer(("", 8000), Handler).serve_forever()
