# For looking into it: docker compose -f compose.yaml -f compose.dev.yaml up --build
# Everything is logged, as text; a peer that ends stays ended, and one that is dead is removed after two minutes.
x-debug: &debug
  restart: "no"
  environment:
    ATOLL_LOG_LEVEL: debug
    ATOLL_LOG_FORMAT: text
    ATOLL_EVICT_AFTER: 2m

services:
  peer-1: *debug
  peer-2: *debug
  peer-3: *debug
