x-floe:
  spread: true
services:
  db:
    image: postgres-with-patroni
    expose: [5432]
    volumes: ["data:/var/lib/postgresql/data"]
    x-floe:
      failover: postgres
      backup: { database: postgres, archive: true }
volumes:
  data:
