# Runs a cluster of three servers on ports 8080 to 8082 of this machine:
#   docker compose -f deploy/docker/compose.cluster.yml up -d
# The servers differ only in their names and ports. The first one to start generates the shared secret in the volume `secret`.
x-server: &server
  image: kalamdb:latest
  restart: unless-stopped
  stop_grace_period: 90s
  healthcheck: { test: [CMD, kalam, -c, '\health live'], interval: 10s, timeout: 5s, start_period: 30s }
x-environment: &environment
  KALAMDB_JWT_SECRET_FILE: /secret/jwt
  KALAMDB_ROOT_PASSWORD: ${KALAMDB_ROOT_PASSWORD:-}
  KALAMDB_CLUSTER_PEERS: "1@kalamdb1:9188@http://kalamdb1:8080;\
    2@kalamdb2:9188@http://kalamdb2:8080;\
    3@kalamdb3:9188@http://kalamdb3:8080"
services:
  kalamdb1:
    <<: *server
    container_name: kalamdb1
    hostname: kalamdb1
    ports: ["127.0.0.1:8080:8080"]
    environment: { <<: *environment, KALAMDB_NODE_ID: 1, KALAMDB_PUBLISHED_PORT: 8080 }
    volumes: [data1:/data, secret:/secret]
  kalamdb2:
    <<: *server
    container_name: kalamdb2
    hostname: kalamdb2
    ports: ["127.0.0.1:8081:8080"]
    environment: { <<: *environment, KALAMDB_NODE_ID: 2, KALAMDB_PUBLISHED_PORT: 8081 }
    volumes: [data2:/data, secret:/secret]
  kalamdb3:
    <<: *server
    container_name: kalamdb3
    hostname: kalamdb3
    ports: ["127.0.0.1:8082:8080"]
    environment: { <<: *environment, KALAMDB_NODE_ID: 3, KALAMDB_PUBLISHED_PORT: 8082 }
    volumes: [data3:/data, secret:/secret]
volumes: # Without names, the volumes would depend on the directory in which Compose runs.
  data1: { name: kalamdb-cluster_data1 }
  data2: { name: kalamdb-cluster_data2 }
  data3: { name: kalamdb-cluster_data3 }
  secret: { name: kalamdb-cluster_secret }
