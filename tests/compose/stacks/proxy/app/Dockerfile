FROM busybox:1
RUN mkdir /data && touch /data/notes
COPY index.cgi /www/cgi-bin/
VOLUME /data
CMD ["httpd", "-f", "-p", "8000", "-h", "/www"]
