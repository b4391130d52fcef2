FROM busybox:1 AS probe
ARG ARGUMENT=default
RUN printf 'root:x:0:0::/root:/bin/sh\napp:x:1000:1000::/home/app:/bin/sh\n' >/etc/passwd && \
    printf 'root:x:0:\nstaff:x:50:app\napp:x:1000:\n' >/etc/group && \
    mkdir -pm 1777 /tmp && mkdir -pm 2750 /probe/filled /probe/anonymous /probe/covered /probe/image && \
    cd /probe/image && echo "$ARGUMENT" >argument && ln argument hard && ln -s argument soft && mkfifo fifo && touch deleted && \
    tee setuid large-id ../filled/file <argument && chown -R app:staff /probe/* && chown 70000:70000 large-id && chmod 4755 setuid
RUN --mount=type=secret,id=token rm /probe/image/deleted && cp /run/secrets/token /probe/image/build-secret
COPY --chown=app:staff directory /probe/image/copy
COPY probe.sh /
ENV FROM_IMAGE=image OVERRIDDEN=image
VOLUME /probe/anonymous
WORKDIR /probe
ENTRYPOINT ["sh", "/probe.sh"]
CMD ["image's", "command"]

FROM probe
RUN touch /probe/image/wrong-target
