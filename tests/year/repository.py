"""Creates a restic repository that is cheap to open. restic's own keys cost half a second of scrypt for each command."""

import hashlib
import json
import os
import subprocess
from base64 import b64encode
from pathlib import Path

from machine import sh

RESTIC = "bin/restic.original --quiet --no-cache --repo backups --password-file password"


def aes_ctr(key: bytes, nonce: bytes, data: bytes) -> bytes:
    return subprocess.check_output(["openssl", "enc", f"-aes-{8 * len(key)}-ctr", "-K", key.hex(), "-iv", nonce.hex()], input=data)


def encrypt(key: bytes, plaintext: bytes) -> bytes:
    """AES-256-CTR with Poly1305-AES, as in restic's design document."""
    nonce = os.urandom(16)
    ciphertext = aes_ctr(key[:32], nonce, plaintext)
    mac_key = key[48:] + aes_ctr(key[32:48], nonce, bytes(16))
    mac = subprocess.check_output(["openssl", "mac", "-binary", "-macopt", f"hexkey:{mac_key.hex()}", "Poly1305"], input=ciphertext)
    return nonce + ciphertext + mac


def create() -> None:
    sh(f"umask 077; printf year >password; {RESTIC} init")
    [old] = Path("backups/keys").iterdir()
    salt = os.urandom(64)
    data = encrypt(hashlib.scrypt(b"year", salt=salt, n=2, r=1, p=1), sh(f"{RESTIC} cat masterkey").encode())
    fields = {"N": 2, "r": 1, "p": 1, "salt": b64encode(salt).decode(), "data": b64encode(data).decode()}
    key = json.dumps(json.loads(old.read_text()) | fields).encode()
    old.with_name(hashlib.sha256(key).hexdigest()).write_bytes(key)
    old.unlink()
    sh(f"{RESTIC} snapshots")
