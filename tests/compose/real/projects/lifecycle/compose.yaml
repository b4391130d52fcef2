x-idle: &idle
  image: busybox:1
  command: sleep 86400
  stop_signal: SIGKILL

services:
  db:
    <<: *idle
    environment: {VALUE: value-1, DB_PASSWORD: password-1}
    labels: {note: label-1}
    mem_limit: 64m
    secrets: [token]
    volumes: [./mounted:/mounted:ro, /anonymous]
  web:
    <<: *idle
    image: lifecycle-web
    build: {dockerfile_inline: "FROM busybox:1\nCOPY built /"}
    depends_on: [db]
  worker:
    <<: *idle
    scale: 2

secrets: {token: {file: token}}
