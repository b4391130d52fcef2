"""An SMTP server that requires TLS and a password, and prints each message as a line of JSON."""

import email
import email.policy
import json
import signal
import ssl
import sys
from pathlib import Path

from aiosmtpd.controller import Controller
from aiosmtpd.smtp import SMTP, AuthResult, Envelope, Session


def is_refused(address: str) -> bool:
    refused = Path(sys.argv[3])
    return refused.exists() and address in refused.read_text().split()


class Handler:
    async def handle_RCPT(self, server: SMTP, session: Session, envelope: Envelope, address: str, options: list[str]) -> str:
        if is_refused(address):
            return "550 5.1.1 No such user"
        envelope.rcpt_tos.append(address)
        return "250 OK"

    async def handle_DATA(self, server, session, envelope):
        message = email.message_from_bytes(envelope.content, policy=email.policy.default)
        body = message.get_content().replace("\r\n", "\n").rstrip()
        if "spam" in body:
            return "554 5.7.1 Content refused"
        print(json.dumps({"Subject": message["Subject"], "To": envelope.rcpt_tos, "Body": body}), flush=True)
        return "250 OK"


def authenticate(server, session, envelope, mechanism, data):
    print("login", flush=True)
    return AuthResult(success=(data.login, data.password) == (b"floe", b"pass word"), handled=False)


context = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH)
context.load_cert_chain(sys.argv[1], sys.argv[2])
options = {"tls_context": context, "require_starttls": True, "authenticator": authenticate, "auth_required": True}
Controller(Handler(), hostname="127.0.0.1", port=2587, server_hostname="localhost", ready_timeout=60, **options).start()
options = {"ssl_context": context, "authenticator": authenticate, "auth_require_tls": False}
Controller(Handler(), hostname="127.0.0.1", port=2465, server_hostname="localhost", ready_timeout=60, **options).start()
print("ready", flush=True)
signal.pause()
