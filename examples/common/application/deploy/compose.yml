# An alternative to the systemd services, for Compose 1.29 and later. The containers share a private network, and only
# Caddy publishes ports. If your machine already uses the addresses 10.213.87.*, replace them throughout this file.
x-proxy-address: &proxy-address 10.213.87.254

services:
  caddy:
    image: caddy:2
    restart: unless-stopped
    ports: ["80:80", "443:443"]
    networks:
      private: { ipv4_address: *proxy-address }
    environment:
      DATABASE_HOST: kalamdb
      BACKEND_HOST: backend
    volumes:
      - ./Caddyfile:/etc/caddy/Caddyfile:ro
      - ../web/dist:/opt/assistant/current/web/dist:ro
      - certificates:/data

  kalamdb:
    image: kalamdb:latest
    restart: unless-stopped
    networks: [private]
    command: ["--config", "/project/deploy/server.toml"]
    working_dir: /project
    env_file: kalamdb.env
    environment:
      KALAMDB_SERVER_HOST: 0.0.0.0
      KALAMDB_SERVER_UI: "false" # No browser can reach the console.
      KALAMDB_SECURITY_TRUSTED_PROXY_RANGES: *proxy-address
    volumes:
      - ./server.toml:/project/deploy/server.toml:ro
      - ../migrations:/project/migrations:ro
      - ./backups:/var/backups/kalamdb
      - data:/data
    stop_grace_period: 90s

  backend:
    build: { context: .., dockerfile: deploy/Dockerfile }
    restart: unless-stopped
    networks: [private]
    depends_on:
      kalamdb: { condition: service_healthy }
    env_file: backend.env
    environment:
      KALAMDB_URL: http://kalamdb:8080
      KALAMDB_USER: backend
      BACKEND_HOST: 0.0.0.0
      FORWARDED_ALLOW_IPS: *proxy-address # for a backend in Python
    stop_grace_period: 35s

networks:
  private:
    ipam:
      # Other containers get their addresses from ip_range, so none can take the proxy's while it is stopped.
      config: [{ subnet: 10.213.87.0/24, ip_range: 10.213.87.0/25 }]
      options: { driver: host-local } # Podman adds this option, and Compose 1.29 would reject the difference.

volumes:
  certificates: {}
  data: {}
