# Three voters with mutual TLS, and two workers of which one leads. See docs/cluster/operating.md.
name: incumbent

x-common: &common
  build: {context: ../.., dockerfile: examples/docker/Dockerfile}
  # Only their owner can read the keys in tls/.
  user: "${RUN_AS:?run export RUN_AS=$$(id -u):$$(id -g)}"
  restart: unless-stopped

x-voter: &voter
  <<: *common
  environment:
    # Set PEERS to an empty string to start a voter that joins an existing cluster.
    INCUMBENT_PEERS: ${PEERS-a=a:7400,b=b:7400,c=c:7400}
    INCUMBENT_DATA_DIR: /data/voter
    INCUMBENT_TLS_CERTIFICATE: /tls/own.pem
    INCUMBENT_TLS_KEY: /tls/own.key
    INCUMBENT_TLS_CA: /tls/ca.pem
  healthcheck:
    test: [CMD, python, -c, "import urllib.request; urllib.request.urlopen('http://127.0.0.1:7481/readyz')"]
    interval: 5s

services:
  a:
    <<: *voter
    command: serve --node a --listen 0.0.0.0:7400 --advertise a:7400 --http 127.0.0.1:7481
    volumes: ["data-a:/data"]
    secrets:
      - {source: a.pem, target: /tls/own.pem}
      - {source: a.key, target: /tls/own.key}
      - {source: ca.pem, target: /tls/ca.pem}

  b:
    <<: *voter
    command: serve --node b --listen 0.0.0.0:7400 --advertise b:7400 --http 127.0.0.1:7481
    volumes: ["data-b:/data"]
    secrets:
      - {source: b.pem, target: /tls/own.pem}
      - {source: b.key, target: /tls/own.key}
      - {source: ca.pem, target: /tls/ca.pem}

  c:
    <<: *voter
    command: serve --node c --listen 0.0.0.0:7400 --advertise c:7400 --http 127.0.0.1:7481
    volumes: ["data-c:/data"]
    secrets:
      - {source: c.pem, target: /tls/own.pem}
      - {source: c.key, target: /tls/own.key}
      - {source: ca.pem, target: /tls/ca.pem}

  worker:
    <<: *common
    # Replace what follows "--" with your own program.
    command: run jobs -- sh -c 'echo "leading with token $$INCUMBENT_TOKEN"; exec sleep infinity'
    deploy: {replicas: 2}
    depends_on: [guard]
    init: true
    environment:
      INCUMBENT_URL: cluster://a:7400,b:7400,c:7400?tls_certificate=/tls/own.pem&tls_key=/tls/own.key&tls_ca=/tls/ca.pem
      INCUMBENT_GUARD_DIR: /run/incumbent
      # These are for `incumbent cluster`.
      INCUMBENT_ENDPOINTS: a:7400,b:7400,c:7400
      INCUMBENT_TLS_CERTIFICATE: /tls/own.pem
      INCUMBENT_TLS_KEY: /tls/own.key
      INCUMBENT_TLS_CA: /tls/ca.pem
    volumes: ["guard:/run/incumbent"]
    secrets: &app-secrets
      - {source: app.pem, target: /tls/own.pem}
      - {source: app.key, target: /tls/own.key}
      - {source: ca.pem, target: /tls/ca.pem}

  # Ends a worker's lease as soon as its container is killed.
  guard:
    <<: *common
    command: guard
    init: true
    environment: {INCUMBENT_GUARD_DIR: /run/incumbent}
    volumes: ["guard:/run/incumbent"]
    secrets: *app-secrets

volumes: {data-a: {}, data-b: {}, data-c: {}, guard: {}}

secrets:
  ca.pem: {file: tls/ca.pem}
  a.pem: {file: tls/a.pem}
  a.key: {file: tls/a.key}
  b.pem: {file: tls/b.pem}
  b.key: {file: tls/b.key}
  c.pem: {file: tls/c.pem}
  c.key: {file: tls/c.key}
  app.pem: {file: tls/app.pem}
  app.key: {file: tls/app.key}
