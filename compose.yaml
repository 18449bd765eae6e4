# Three peers on one machine: docker compose up --build --detach, then docker compose exec peer-1 atoll status.
#
# Who founds? A job, `init`, that runs before the peers and ends. It founds a cluster in the volume of peer-1 if the volume
# `secrets` holds no cluster key AND no other peer's volume does, and leaves the key in `secrets`. The peers are all alike: they
# never found, they join (or, with something in their volume, go on). So a volume that is lost makes a peer that waits to be
# let in again, and never a second cluster. docs/operate.md has what to do then.
name: atoll

x-container: &container
  image: atoll
  read_only: true
  tmpfs: ["/tmp"]
  cap_drop: ["ALL"]
  security_opt: ["no-new-privileges:true"]
  logging: {driver: json-file, options: {max-size: 10m, max-file: "3"}}

x-environment: &environment
  ATOLL_HOST: 0.0.0.0
  ATOLL_TLS: auto
  # For commands in the container: docker compose exec peer-1 atoll ...
  ATOLL_ENDPOINT: https://127.0.0.1:7401
  ATOLL_CA_FILE: /secrets/ca.pem
  ATOLL_CREDENTIALS_FILE: /secrets/root.json

x-peer: &peer
  <<: *container
  # Only `init` builds the image: builds that export one tag at the same time fail. No registry has it.
  pull_policy: never
  command: ["peer"]
  # Not unless-stopped: a peer that was removed from the ring ends with 0, and is to stay out of it.
  restart: on-failure
  # More than what requests in flight get (--drain, 10 s).
  stop_grace_period: 45s
  ulimits: {nofile: 65536}
  depends_on:
    # Not one peer on the other: after a stop of all, none is ready before a majority runs.
    init: {condition: service_completed_successfully}
  healthcheck:
    test: ["CMD", "atoll", "health", "--ready"]
    interval: 15s
    timeout: 10s
    start_period: 60s
    retries: 3

x-joining: &joining
  <<: *environment
  ATOLL_JOIN: peer-1:7402 peer-2:7402 peer-3:7402
  ATOLL_CLUSTER_KEY_FILE: /secrets/cluster.key

services:
  init:
    <<: *container
    build: .
    command: ["init", "--secrets", "/secrets", "--other", "/others/peer-2", "--other", "/others/peer-3"]
    restart: "no"
    hostname: peer-1
    environment: {<<: *environment, ATOLL_NAME: peer-1, ATOLL_ADVERTISE: peer-1}
    volumes:
      - secrets:/secrets
      - peer-1:/var/lib/atoll
      # nocopy: a fresh volume is to take its owner from where its peer mounts it.
      - {type: volume, source: peer-2, target: /others/peer-2, read_only: true, volume: {nocopy: true}}
      - {type: volume, source: peer-3, target: /others/peer-3, read_only: true, volume: {nocopy: true}}

  peer-1:
    <<: *peer
    # The zone, which says what fails together, is the host name; real peers are on different machines.
    hostname: peer-1
    environment: {<<: *joining, ATOLL_NAME: peer-1, ATOLL_ADVERTISE: peer-1}
    ports: ["127.0.0.1:7400:7400", "127.0.0.1:7401:7401"]
    volumes: ["peer-1:/var/lib/atoll", "secrets:/secrets:ro"]

  peer-2:
    <<: *peer
    hostname: peer-2
    environment: {<<: *joining, ATOLL_NAME: peer-2, ATOLL_ADVERTISE: peer-2}
    ports: ["127.0.0.1:7410:7400", "127.0.0.1:7411:7401"]
    volumes: ["peer-2:/var/lib/atoll", "secrets:/secrets:ro"]

  peer-3:
    <<: *peer
    hostname: peer-3
    environment: {<<: *joining, ATOLL_NAME: peer-3, ATOLL_ADVERTISE: peer-3}
    ports: ["127.0.0.1:7420:7400", "127.0.0.1:7421:7401"]
    volumes: ["peer-3:/var/lib/atoll", "secrets:/secrets:ro"]

volumes:
  secrets:
  peer-1:
  peer-2:
  peer-3:
