#!/bin/bash
# usage: busybox-image.sh /OUT.tar
# Runs in a guest: makes an image of one file, /busybox, as `docker save` writes them.
set -euo pipefail
cd "$(mktemp --directory)" && tar -cf layer.tar -C /bin busybox
layer=$(sha256sum layer.tar | cut -d' ' -f1)
echo '{"architecture":"amd64","os":"linux","rootfs":{"type":"layers","diff_ids":["sha256:'$layer'"]}}' >config.json
echo '[{"Config":"config.json","RepoTags":["boxed:v1"],"Layers":["layer.tar"]}]' >manifest.json
tar -cf "$1" manifest.json config.json layer.tar
