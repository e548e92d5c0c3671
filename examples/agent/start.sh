#!/bin/sh
# Creates the chat's table, topics and accounts if they do not exist, and starts a worker.
cd "$(dirname "$0")/../.." || exit 1
export KALAMDB_URL="${KALAMDB_URL:-http://127.0.0.1:8080}"
"${KALAMDB_BUILD:-build/release}/kalam" -f examples/agent/chat.sql || exit 1
exec examples/run.sh examples/agent/worker.ts
