"""Writes a release's image: a layer with a static BusyBox, and a layer that no other release has."""

import hashlib
import io
import json
import os
import tarfile
from collections.abc import Mapping
from functools import cache
from pathlib import Path

CGI = b"#!/bin/sh\nprintf 'Content-Type: text/plain\\r\\n\\r\\n'\n"


def tar(files: Mapping[str, bytes | str]) -> bytes:
    """A string is the target of a link."""
    buffer = io.BytesIO()
    with tarfile.open(fileobj=buffer, mode="w") as archive:
        for name, content in files.items():
            entry = tarfile.TarInfo(name)
            entry.mode = 0o755
            if isinstance(content, str):
                entry.type, entry.linkname, content = tarfile.SYMTYPE, content, b""
            entry.size = len(content)
            archive.addfile(entry, io.BytesIO(content))
    return buffer.getvalue()


@cache
def base() -> bytes:
    return tar(
        {
            "bin/busybox": Path("/bin/busybox").read_bytes(),
            **{f"bin/{name}": "busybox" for name in ["sh", "cat", "httpd", "wget"]},
            "bin/migrate": b"#!/bin/sh\nwget -O- http://db.service.floe:8000/cgi-bin/append?$(cat /release)\n",
            "www/cgi-bin/append": CGI + b"echo $QUERY_STRING >>/www/data/rows\n",
            "www/cgi-bin/page": CGI + b"echo $SECRET $(cat /release); wget -qO- http://db.service.floe:8000/data/rows\n",
        }
    )


def write(path: Path, release: str) -> None:
    layers = {"base.tar": base(), "release.tar": tar({"release": release.encode(), "code": os.urandom(32 << 10)})}
    digests = [f"sha256:{hashlib.sha256(layer).hexdigest()}" for layer in layers.values()]
    config = {"architecture": "amd64", "os": "linux", "config": {"Env": ["PATH=/bin"]}, "rootfs": {"type": "layers", "diff_ids": digests}}
    manifest = [{"Config": "config.json", "RepoTags": [f"site:{release}"], "Layers": list(layers)}]
    path.write_bytes(tar(layers | {"config.json": json.dumps(config).encode(), "manifest.json": json.dumps(manifest).encode()}))
