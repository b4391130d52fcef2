x-floe:
  spread: true
services:
  db:
    image: postgres-with-patroni
    volumes: ["data:/var/lib/postgresql/data"]
    x-floe:
      failover: postgres
      backup: { database: postgres, archive: true }
volumes:
  data:
