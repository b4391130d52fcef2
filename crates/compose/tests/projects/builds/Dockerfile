ARG TAG=old
FROM --platform=$BUILDPLATFORM \
  base:${TAG} AS shop-worker
FROM shop-worker
