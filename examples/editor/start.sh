#!/bin/sh
# Creates the editor's tables and users if they do not exist, and serves the page.
cd "$(dirname "$0")/../.." || exit 1
export KALAMDB_URL="${KALAMDB_URL:-http://127.0.0.1:8080}"
"${KALAMDB_BUILD:-build/release}/kalam" -f examples/editor/editor.sql || exit 1
exec examples/run.sh examples/editor/start.ts
