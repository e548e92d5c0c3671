#!/bin/sh
# Creates the café's table if it does not exist, serves the page, and inserts simulated sales.
cd "$(dirname "$0")/../.." || exit 1
export KALAMDB_URL="${KALAMDB_URL:-http://127.0.0.1:8080}"
"${KALAMDB_BUILD:-build/release}/kalam" -f examples/dashboard/dashboard.sql || exit 1
exec examples/run.sh examples/dashboard/start.ts
