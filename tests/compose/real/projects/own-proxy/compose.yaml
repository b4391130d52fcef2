services:
  proxy:
    image: nginx:1.29
    ports: ["80:80", "443:443"]
    configs: [{source: site, target: /etc/nginx/conf.d/default.conf}]
    depends_on: [app]
  app:
    image: busybox:1
    command: sh -c 'echo behind the proxy >index.html; exec httpd -f -p 8000'

configs:
  site: {content: "server { listen 80; location / { proxy_pass http://app:8000; } }"}
