# The routes for traefik.yaml.

tls:
  stores:
    default:
      defaultCertificate:
        certFile: /etc/ssl/atoll/cert.pem
        keyFile: /etc/ssl/atoll/key.pem

http:
  # One name for the page and the API, all others for S3. BUCKET.s3.example.org needs --domain s3.example.org at the peers.
  routers:
    atoll-api:
      rule: Host(`files.example.org`)
      priority: 3
      middlewares: [atoll-headers]
      service: atoll-api
    atoll-s3:
      rule: PathPrefix(`/`)
      priority: 1
      middlewares: [atoll-headers]
      service: atoll-s3
    # For a client that names no encoding, Traefik would unpack objects that were stored with Content-Encoding: gzip.
    atoll-api-as-stored:
      rule: Host(`files.example.org`) && !HeaderRegexp(`Accept-Encoding`, `.`)
      priority: 4
      middlewares: [atoll-headers, atoll-as-stored]
      service: atoll-api
    atoll-s3-as-stored:
      rule: PathPrefix(`/`) && !HeaderRegexp(`Accept-Encoding`, `.`)
      priority: 2
      middlewares: [atoll-headers, atoll-as-stored]
      service: atoll-s3

  middlewares:
    atoll-headers:
      headers:
        customRequestHeaders: {X-Forwarded-Prefix: ""}
    atoll-as-stored:
      headers:
        customRequestHeaders: {Accept-Encoding: identity}

  # The checks have to find a dead peer soon. Do not add `retry`: it holds back 100 Continue, and uploads hang.
  services:
    atoll-s3:
      loadBalancer:
        serversTransport: atoll
        servers:
          - url: http://10.0.0.1:7400
          - url: http://10.0.0.2:7400
          - url: http://10.0.0.3:7400
        # A machine with full disks still serves reads and deletions.
        healthCheck: {port: 7401, path: "/ready?reads=true", interval: 1s}
    atoll-api:
      loadBalancer:
        serversTransport: atoll
        servers:
          - url: http://10.0.0.1:7401
          - url: http://10.0.0.2:7401
          - url: http://10.0.0.3:7401
        # The page also uses a peer that is not ready, so that operators see why.
        healthCheck: {path: /health, interval: 1s}

  serversTransports:
    atoll:
      forwardingTimeouts:
        dialTimeout: 2s
        idleConnTimeout: 30s  # less than --idle-connection
