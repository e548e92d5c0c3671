#!/bin/sh
# Creates the chat's schema if it does not exist, serves the page, and starts the assistant.
cd "$(dirname "$0")/../.." || exit 1
export KALAMDB_URL="${KALAMDB_URL:-http://127.0.0.1:8080}"
kalam="${KALAMDB_BUILD:-build/release}/kalam"
"$kalam" -c 'DESCRIBE team.typing' >/dev/null 2>&1 || "$kalam" -f examples/chat/chat.sql || exit 1
exec examples/run.sh examples/chat/start.ts
