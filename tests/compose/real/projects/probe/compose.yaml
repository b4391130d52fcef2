x-probe: &probe
  build: {context: ., target: probe, args: {ARGUMENT: stated}, secrets: [token]}
  env_file: values.env
  environment: {OVERRIDDEN: file, EMPTY: "", DOLLARS: "$$HOME $${x} {{y}}", DB_PASSWORD: "a 'b' \"c\" #d"}
  stop_signal: SIGKILL

services:
  root:
    <<: *probe
    secrets: [token]
    configs: [{source: settings, target: /probe/config}]
    tmpfs: [/probe/tmpfs, /probe/covered]
    volumes:
      - ./root/directory:/probe/rw-directory
      - ./root/read-only:/probe/ro-directory:ro
      - ./root/file:/probe/ro-file:ro
      - ./root/key:/probe/key:ro
      - ./root/missing:/probe/missing
      - root-empty:/probe/empty
      - root-filled:/probe/filled
  user:
    <<: *probe
    user: app
    secrets: [token]
    configs: [{source: settings, target: /probe/config, uid: "1000", mode: 0440}]
    tmpfs: [/probe/tmpfs, /probe/covered]
    volumes:
      - ./user/directory:/probe/rw-directory
      - ./user/read-only:/probe/ro-directory:ro
      - ./user/file:/probe/ro-file:ro
      - ./user/key:/probe/key:ro
      - ./user/missing:/probe/missing
      - user-empty:/probe/empty
      - user-filled:/probe/filled
  stated:
    <<: *probe
    command: one "two words" $$HOME
    user: "1234:50"
    group_add: ["60"]
    cap_drop: [ALL]
    security_opt: [no-new-privileges]
    init: true
    read_only: true
    working_dir: /probe/image
    hostname: stated-host
    container_name: stated-container
    networks: {default: {aliases: [alias]}}
    extra_hosts: ["extra:192.0.2.9"]
    tmpfs: ["/probe/tmpfs:size=8m,mode=770,uid=1234,exec"]
    shm_size: 16m
    mem_limit: 64m
    cpus: 0.5
    pids_limit: 100
    ulimits: {nofile: {soft: 500, hard: 1000}}
    sysctls: {net.core.somaxconn: 512}

volumes: {root-empty: {}, root-filled: {}, user-empty: {}, user-filled: {}}
secrets: {token: {file: token}}
configs: {settings: {content: settings}}
