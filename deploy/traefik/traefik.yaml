# Traefik with TLS in front of three peers. Copy this file and atoll.yaml to /etc/traefik/, and put your addresses,
# names and certificate into atoll.yaml. Start every peer with
#   --trusted-proxies ADDRESS_OF_TRAEFIK --public-url https://files.example.org
#
# For Traefik 3.6.7 or later. Before 3.6.4, `encodedCharacters` is unknown, and 3.6.5 ignores it.

global:
  checkNewVersion: false
  sendAnonymousUsage: false

log:
  level: WARN  # names the peers that fail their checks

entryPoints:
  atoll:
    address: "0.0.0.0:443"
    transport:
      respondingTimeouts:
        readTimeout: 0  # otherwise an upload is cut off after a minute
    http:
      tls: {}
      # Keys stay as they were signed. Do not share this entry point with routers that guard something by its path.
      sanitizePath: false
      encodedCharacters:
        allowEncodedSlash: true
        allowEncodedBackSlash: true
        allowEncodedSemicolon: true
        allowEncodedPercent: true
        allowEncodedQuestionMark: true
        allowEncodedHash: true

providers:
  file:
    filename: /etc/traefik/atoll.yaml
