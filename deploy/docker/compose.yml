# Start with `docker compose -f deploy/docker/compose.yml up -d`, or pipe this file to `docker compose -f - up -d`.
# Compose 1.29, whose command is `docker-compose`, works too.
services:
  kalamdb:
    image: kalamdb:latest
    container_name: kalamdb
    hostname: kalamdb # The hints for logging in use this name.
    restart: unless-stopped
    ports: ["127.0.0.1:8080:8080"] # Set up TLS before you accept connections from other machines.
    environment:
      KALAMDB_PUBLISHED_PORT: 8080 # the first port above, for the link of `kalam ui`
      KALAMDB_JWT_SECRET: ${KALAMDB_JWT_SECRET:-}
      KALAMDB_ROOT_PASSWORD: ${KALAMDB_ROOT_PASSWORD:-}
    volumes: [data:/data]
    stop_grace_period: 90s
volumes:
  data: { name: kalamdb_data } # Without a name, the volume would depend on the directory in which Compose runs.
