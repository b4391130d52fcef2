services:
  web:
    image: web
    pull_policy: always
    cpus: 0.5
    cpuset: "0"
    gpus: all
    stop_grace_period: 10m
    environment: [API_TOKEN]
    env_file: [{ path: absent.env, required: false }]
    volumes:
      - ./host.key:/etc/host.key:ro
      - bound:/bound
      - { type: volume, source: data, target: /data, volume: { subpath: web } }
    deploy: { update_config: { order: start-first } }
    x-floe: { hostnames: [shop.example.com] }
  db:
    image: postgres
    restart: "no"
    deploy: { replicas: 2, update_config: { order: start-first } }
  debug: { image: web, profiles: [debug] }
volumes:
  data:
  bound: { driver_opts: { type: none, o: bind, device: /mnt/bound } }
