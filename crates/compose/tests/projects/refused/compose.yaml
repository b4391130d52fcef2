services:
  web:
    build: { context: ., additional_contexts: { base: "service:absent" } }
    environment: { MODE: "${UNSET}" }
    volumes: ["/var/run/docker.sock:/var/run/docker.sock", "./absent.conf:/etc/web.conf"]
    secrets: [token]
    post_start: [{ command: "true" }]
secrets:
  token: { environment: TOKEN }
networks:
  default: { driver: macvlan }
