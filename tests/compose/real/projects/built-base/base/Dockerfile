FROM busybox:1
COPY version /
STOPSIGNAL SIGKILL
CMD ["sleep", "86400"]
