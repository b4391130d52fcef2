"""Settings that python-nomad's tests import. Its ACL tests run first and store the bootstrap token here."""

IP = "127.0.0.1"
NOMAD_PORT = 4646
NOMAD_TOKEN = None
NOMAD_NAMESPACE = "admin"
