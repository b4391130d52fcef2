services:
  web:
    build: .
    init: true
    deploy: {update_config: {order: start-first}}
    x-floe: {hostnames: ["${COMPOSE_PROJECT_NAME}.example.com"], port: 8000}
