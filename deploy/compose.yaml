# Three nodes on one machine. docs/deploy.md shows how to make the image and the two secrets.
name: sihai

x-node: &node
  image: sihai:local
  pull_policy: never
  command:
    - serve
    - --initial-members=sihai-0:16379,sihai-1:16379,sihai-2:16379
    - --cluster-secret-file=/run/secrets/cluster-secret
    - --requirepass-file=/run/secrets/password
  secrets: [cluster-secret, password]
  read_only: true
  # For the log that `sihai restore` sorts.
  tmpfs: [/tmp]
  cap_drop: [ALL]
  restart: unless-stopped
  # A drain takes at most --drain-delay and 8 s.
  stop_grace_period: 15s
  healthcheck:
    test: [CMD, curl, --fail, --silent, "http://127.0.0.1:8379/readyz"]
    interval: 2s
    timeout: 2s
    start_period: 5m

services:
  sihai-0:
    <<: *node
    environment: {SIHAI_ADVERTISE: sihai-0}
    volumes: ["data-0:/data"]
    ports: ["127.0.0.1:6379:6379", "127.0.0.1:8379:8379"]
  sihai-1:
    <<: *node
    environment: {SIHAI_ADVERTISE: sihai-1}
    volumes: ["data-1:/data"]
    ports: ["127.0.0.1:6380:6379", "127.0.0.1:8380:8379"]
  sihai-2:
    <<: *node
    environment: {SIHAI_ADVERTISE: sihai-2}
    volumes: ["data-2:/data"]
    ports: ["127.0.0.1:6381:6379", "127.0.0.1:8381:8379"]

volumes:
  data-0:
  data-1:
  data-2:

secrets:
  cluster-secret: {file: secrets/cluster-secret}
  password: {file: secrets/password}
