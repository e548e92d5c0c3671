#!/bin/sh
# sh deploy/release.sh [root@SERVER]: builds release.tar.gz. With a server, also uploads and activates the release.
set -eu
cd "$(dirname "$0")/.."

if grep -n '^[^#]*\(app\|smtp\)\.example\.com' deploy/Caddyfile deploy/server.toml >&2; then
    echo 'Replace app.example.com with your domain, and smtp.example.com with your mail relay.' >&2
    exit 1
fi

# This fails if a query is invalid, or if production would reject it.
kalam migrate --check

# Without KALAMDB_URL, the page connects to its own origin.
(cd web && npm install --no-audit --no-fund && KALAMDB_URL='' npm run build)
sh deploy/backend.sh build
tar czf release.tar.gz --exclude=node_modules --exclude=__pycache__ --exclude='*.env' --exclude=deploy/backups \
    backend deploy migrations vendor web/dist

if [ $# -gt 0 ]; then
    release=/opt/assistant/$(date -u +%Y%m%d-%H%M%S)
    # shellcheck disable=SC2029 # the variable is meant to be expanded here
    ssh "$1" "mkdir -p $release && tar xz --no-same-owner -C $release && sh $release/deploy/activate.sh" <release.tar.gz
fi
