FROM busybox:1 AS site
ARG PAGE=wrong-argument
COPY version /www/$PAGE
CMD ["httpd", "-f", "-p", "8000", "-h", "/www"]

FROM site AS wrong-target
RUN false
