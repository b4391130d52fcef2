FROM busybox:1
COPY version /www/index.html
# The delay makes a gap between two instances visible.
CMD ["sh", "-c", "sleep 2; exec httpd -f -p 8000 -h /www"]
