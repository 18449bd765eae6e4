# Three "machines" on one: docker compose up --build --detach, then docker compose exec peer-1 atoll status.
#
# All three run the same line. They found a cluster only if all three volumes are empty, so a lost volume never makes a second
# one. The first to start makes the cluster key and the root key in the volume `secrets`. docs/containers.md has more.
name: atoll

x-peer: &peer
  image: atoll
  # No registry has it.
  pull_policy: never
  entrypoint: ["python", "-m", "tools.container.keys", "/secrets"]
  command: ["serve"]
  # Not unless-stopped: a machine that was removed from the ring ends with 0, and is to stay out of it.
  restart: on-failure
  # More than what requests in flight get (--drain, 10 s).
  stop_grace_period: 45s
  # Buffers and caches adapt to a mem_limit. Allow at least 150 MB, and 200 MB for each disk.
  ulimits: {nofile: 65536}
  read_only: true
  tmpfs: ["/tmp"]
  cap_drop: ["ALL"]
  security_opt: ["no-new-privileges:true"]
  logging: {driver: json-file, options: {max-size: 10m, max-file: "3"}}
  healthcheck:
    test: ["CMD", "python", "-m", "tools.container.serving"]
    interval: 15s
    timeout: 10s
    start_period: 60s
    retries: 3

x-environment: &environment
  ATOLL_JOIN: peer-1,peer-2,peer-3
  ATOLL_HOST: 0.0.0.0
  ATOLL_TRIAL: "true"  # the volumes lie on one disk
  ATOLL_TLS: auto
  # From your shell or from .env, if they are set there.
  ATOLL_BUCKETS:
  ATOLL_CODE:
  ATOLL_ROOT_ACCESS_KEY:
  ATOLL_ROOT_SECRET_KEY:
  # The master key, only if you make one (docs/containers.md). Encrypted objects are lost without it.
  ATOLL_ENCRYPTION_KEY:
  # For commands in the container: docker compose exec peer-1 atoll ...
  ATOLL_ENDPOINT: https://127.0.0.1:7401
  ATOLL_CA_FILE: /var/lib/atoll/ca.pem
  ATOLL_CREDENTIALS_FILE: /var/lib/atoll/root.json

services:
  peer-1:
    <<: *peer
    # Only this service builds the image: builds that export one tag at the same time fail.
    build: .
    hostname: peer-1
    environment: {<<: *environment, ATOLL_NAME: peer-1, ATOLL_ADVERTISE: peer-1}
    ports: ["127.0.0.1:7400:7400", "127.0.0.1:7401:7401"]
    volumes: ["peer-1:/var/lib/atoll", "secrets:/secrets"]

  peer-2:
    <<: *peer
    hostname: peer-2
    environment: {<<: *environment, ATOLL_NAME: peer-2, ATOLL_ADVERTISE: peer-2}
    ports: ["127.0.0.1:7410:7400", "127.0.0.1:7411:7401"]
    volumes: ["peer-2:/var/lib/atoll", "secrets:/secrets"]

  peer-3:
    <<: *peer
    hostname: peer-3
    environment: {<<: *environment, ATOLL_NAME: peer-3, ATOLL_ADVERTISE: peer-3}
    ports: ["127.0.0.1:7420:7400", "127.0.0.1:7421:7401"]
    volumes: ["peer-3:/var/lib/atoll", "secrets:/secrets"]

volumes:
  secrets:
  peer-1:
  peer-2:
  peer-3:
