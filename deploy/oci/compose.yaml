# Three nodes on one machine, for trying things out: nothing is encrypted.
#
#   deploy/oci/build && docker compose -f deploy/oci/compose.yaml up -d
#   psql postgresql://root@127.0.0.1:15432/defaultdb        (also 15433 and 15434; the console is at http://127.0.0.1:18080)
x-node: &node
  image: meridian:0.6.0
  # A node that stops gives pools this time to leave, and open transactions 45 s more: docs/operate/load-balancing.md.
  environment: {MERIDIAN_DRAIN_ON_STOP: 45s}
  stop_grace_period: 120s
  restart: on-failure
x-start: &start
  - start
  - --insecure
  - --data=/var/lib/meridian/node
  - --listen=0.0.0.0:17000
  - --pg=0.0.0.0:5432
  - --http=0.0.0.0:8080
  - --join=node1:17000,node2:17000,node3:17000
  # The clock of a laptop's virtual machine jumps after every sleep.
  - --follow-clock-jumps
services:
  node1:
    <<: *node
    command: *start
    ports: ["127.0.0.1:15432:5432", "127.0.0.1:18080:8080"]
    volumes: [node1:/var/lib/meridian]
  node2:
    <<: *node
    command: *start
    ports: ["127.0.0.1:15433:5432"]
    volumes: [node2:/var/lib/meridian]
  node3:
    <<: *node
    command: *start
    ports: ["127.0.0.1:15434:5432"]
    volumes: [node3:/var/lib/meridian]
  # Ends once the nodes are a cluster. Asked again at the next start, it says the same.
  init:
    <<: *node
    depends_on: [node1, node2, node3]
    command: [init, --host=node1:17000]
volumes: {node1: {}, node2: {}, node3: {}}
