# The chat on three hosts, a web process and PostgreSQL. In this folder:
#
#   printf 'COOKIE=%s\nDB_PASSWORD=%s\n' $(openssl rand -hex 24) $(openssl rand -hex 24) >.env
#   docker compose up --build --wait
#
# Then open http://127.0.0.1:8000. `docker compose exec one cluster-cli nodes` lists the
# hosts, and `docker compose restart two` moves the chats of one host to the others.
name: chat

x-chat: &chat
  build:
    context: ../../..
    dockerfile: docs/examples/web/Dockerfile
  init: true  # otherwise process 1 misses a SIGTERM while Python starts
  restart: unless-stopped

x-host: &host
  <<: *chat
  environment:
    CLUSTERKIT_COOKIE: ${COOKIE:?write .env as the top of compose.yaml says}
    CLUSTERKIT_STORE: postgresql://chat:${DB_PASSWORD}@db/chat
    CLUSTERKIT_ENTITIES: chat:Chat
    CLUSTERKIT_HOST: 0.0.0.0
    CLUSTERKIT_HTTP: 127.0.0.1:8022
    CLUSTERKIT_MEET: &hosts one@one:7022,two@two:7022,three@three:7022
  volumes: [state:/state]  # each host has a state file of its own there
  depends_on:
    db: {condition: service_healthy}
  healthcheck:
    test: [CMD, python, -c, "import urllib.request as r; r.urlopen('http://127.0.0.1:8022/readyz')"]
    interval: 5s
    timeout: 3s
    start_period: 30s
  # A host finishes its answers: their grace of 120 s, plus twice drain_timeout.
  stop_grace_period: 140s

services:
  one:
    <<: *host
    command: [cluster-cli, run, one, --advertise, "one:7022", --port, "7022"]
  two:
    <<: *host
    command: [cluster-cli, run, two, --advertise, "two:7022", --port, "7022"]
  three:
    <<: *host
    command: [cluster-cli, run, three, --advertise, "three:7022", --port, "7022"]

  web:
    <<: *chat
    environment:
      CLUSTERKIT_COOKIE: ${COOKIE}
      NODES: *hosts
    ports: ["127.0.0.1:8000:8000"]  # the chat has no login
    depends_on:
      one: {condition: service_healthy}
      two: {condition: service_healthy}
      three: {condition: service_healthy}
    healthcheck:
      test: [CMD, python, -c, "import urllib.request as r; r.urlopen('http://127.0.0.1:8000/')"]
      interval: 5s
      timeout: 3s
      start_period: 30s
    stop_grace_period: 20s

  db:
    image: postgres:17
    restart: unless-stopped
    environment:
      POSTGRES_USER: chat
      POSTGRES_PASSWORD: ${DB_PASSWORD:?write .env as the top of compose.yaml says}
    volumes: [db:/var/lib/postgresql/data]
    healthcheck:  # over TCP: the server that creates the database has only a Unix socket
      test: [CMD, pg_isready, --host, 127.0.0.1, --username, chat]
      interval: 2s
      start_period: 30s

volumes:
  db:
  state:
