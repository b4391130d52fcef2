FROM busybox:1 AS plain
COPY record.sh /
ENTRYPOINT ["sh", "/record.sh"]

FROM plain
STOPSIGNAL SIGUSR1
