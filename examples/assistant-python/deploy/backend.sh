#!/bin/sh
# The steps of a deployment that depend on the backend's language. Run it in the project's directory.
set -eu
case $1 in
build) ;; # on your computer; Python needs no build
install)  # on the server, once for each release
    apt-get install -y -q --no-install-recommends python3-venv
    python3 -m venv .venv
    .venv/bin/pip install -q vendor/kalamdb-*.whl -r backend/requirements.txt
    ;;
start) cd backend && exec ../.venv/bin/python -m uvicorn main:app --host "${BACKEND_HOST:-127.0.0.1}" --port 8000 ;;
esac
