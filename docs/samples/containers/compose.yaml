# A server and two agents, each in a container. The steps are in docs/install/containers.md.
name: litek8s

x-node: &node
  image: ${LITEK8S_IMAGE:-localhost/litek8s-node:0.5.0}
  # A node creates containers, networks and mounts of its own.
  privileged: true
  restart: unless-stopped
  # The time for the pods to shut down. By default, Docker kills them after 10 s.
  stop_grace_period: 90s
  healthcheck:
    test: [CMD, wget, -qO-, "http://127.0.0.1:9090/readyz"]
    interval: 2s
    start_period: 2m

x-agent: &agent
  <<: *node
  command:
    - agent
    - --server=https://server:6443
    - --token-file=/join/agent-token
    - --metrics-listen=127.0.0.1:9090
  depends_on:
    server: {condition: service_healthy}
  # The node reports this limit as its memory.
  mem_limit: 2g

services:
  server:
    <<: *node
    hostname: server
    command:
      - apiserver
      - --listen=0.0.0.0:6443
      - --kubeconfig-server=https://127.0.0.1:6443
      - --agent-token-file=/join/agent-token
      - --node-dir=/var/lib/litek8s/agent
      - --metrics-listen=127.0.0.1:9090
    ports:
      - 127.0.0.1:6443:6443 # the API
      - 127.0.0.1:8080:80 # port 80 of a LoadBalancer Service
    volumes:
      - server:/var/lib/litek8s
      - join:/join
      - backups:/var/lib/cluster-backups

  agent-1:
    <<: *agent
    hostname: agent-1
    volumes: ["agent-1:/var/lib/litek8s", "join:/join:ro"]

  agent-2:
    <<: *agent
    hostname: agent-2
    volumes: ["agent-2:/var/lib/litek8s", "join:/join:ro"]

volumes:
  server:
  agent-1:
  agent-2:
  # The server writes the token here with which the agents join.
  join:
  # For a restic repository, if you turn on backups.
  backups:
