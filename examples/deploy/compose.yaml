# Three nodes on one machine:
#
#   docker build -f examples/deploy/Dockerfile -t ringdove .
#   export SECRET=$(head -c 32 /dev/urandom | base64)
#   export ACCESS=password PASSWORD=$(head -c 32 /dev/urandom | base64)
#   docker compose -f examples/deploy/compose.yaml up --wait
#   REDISCLI_AUTH=$PASSWORD redis-cli -p 6379 set greeting hello
#
# compose-access.yaml explains the values of ACCESS. Keep the variables for later commands, for example in a file ".env" next
# to this file.
name: ringdove

x-node: &node
  image: ringdove
  pull_policy: never
  extends:
    file: compose-access.yaml
    service: ${ACCESS:?Redis clients need a password, users, or protected-mode no. Set ACCESS=password and PASSWORD, or ACCESS=users and USERS, or ACCESS=unprotected to admit anyone}
  environment: &environment
    RINGDOVE_SEED: node1:7379,node2:7379,node3:7379
    RINGDOVE_SECRET_FILE: /run/secrets/ringdove
    RINGDOVE_MAX_MEMORY: 256mb
    RINGDOVE_DATA: /var/lib/ringdove
  secrets: [ringdove]
  healthcheck:
    test: [CMD, ringdove, status]
    interval: 5s
    start_period: 60s
  # Unlike on-failure, this also starts the nodes after a reboot.
  restart: unless-stopped

services:
  node1:
    <<: *node
    hostname: node1
    environment: { <<: *environment, RINGDOVE_ADVERTISE: "node1:7379" }
    volumes: ["data1:/var/lib/ringdove"]
    ports: ["127.0.0.1:6379:6379", "127.0.0.1:9379:9379"]
  node2:
    <<: *node
    hostname: node2
    environment: { <<: *environment, RINGDOVE_ADVERTISE: "node2:7379" }
    volumes: ["data2:/var/lib/ringdove"]
  node3:
    <<: *node
    hostname: node3
    environment: { <<: *environment, RINGDOVE_ADVERTISE: "node3:7379" }
    volumes: ["data3:/var/lib/ringdove"]

# The volumes survive "docker compose down", so the nodes restart with their data.
# "docker compose down --volumes" deletes the volumes.
volumes:
  data1:
  data2:
  data3:

secrets:
  ringdove:
    environment: SECRET
  password:
    environment: PASSWORD
  users:
    environment: USERS
