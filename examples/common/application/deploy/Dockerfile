# The backend's image for compose.yml. Run deploy/release.sh first.
FROM debian:12-slim
WORKDIR /app
ADD release.tar.gz .
RUN apt-get update && apt-get install -y --no-install-recommends ca-certificates \
    && chmod -R a+rX . && sh deploy/backend.sh install && rm -r /var/lib/apt/lists
USER nobody
CMD ["sh", "deploy/backend.sh", "start"]
