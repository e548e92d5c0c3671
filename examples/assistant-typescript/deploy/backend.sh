#!/bin/sh
# The steps of a deployment that depend on the backend's language. Run it in the project's directory.
set -eu
case $1 in
build) cd backend && npm install --no-audit --no-fund && npm run build ;; # on your computer
install) apt-get install -y -q --no-install-recommends nodejs ;;         # on the server, once for each release
start) exec node backend/dist/main.cjs ;;
esac
