# An alternative to the systemd services. All containers share the network of the first, so that server.toml and the
# Caddyfile apply unchanged, and only Caddy is reachable from outside.
services:
  caddy:
    image: caddy:2
    restart: unless-stopped
    ports: ["80:80", "443:443"]
    volumes:
      - ./Caddyfile:/etc/caddy/Caddyfile:ro
      - ../web/dist:/opt/assistant/current/web/dist:ro
      - certificates:/data

  kalamdb:
    image: kalamdb:latest
    restart: unless-stopped
    network_mode: service:caddy
    command: ["--config", "/project/deploy/server.toml"]
    working_dir: /project
    env_file: kalamdb.env
    environment:
      KALAMDB_SERVER_HOST: 127.0.0.1
    volumes:
      - ./server.toml:/project/deploy/server.toml:ro
      - ../migrations:/project/migrations:ro
      - ./backups:/var/backups/kalamdb
      - data:/data
    stop_grace_period: 90s

  backend:
    build: { context: .., dockerfile: deploy/Dockerfile }
    restart: unless-stopped
    network_mode: service:caddy
    depends_on:
      kalamdb: { condition: service_healthy }
    env_file: backend.env
    environment:
      KALAMDB_URL: http://127.0.0.1:8080
      KALAMDB_USER: backend
    stop_grace_period: 35s

volumes:
  certificates: {}
  data: {}
