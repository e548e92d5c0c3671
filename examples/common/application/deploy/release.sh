#!/bin/sh
# sh deploy/release.sh [--out-of-order] [--prune] [--allow-breaking=FILE] [--ignore-dev] [root@SERVER]: builds
# release.tar.gz. With a server, also uploads and activates the release. See `kalam migrate` for the options.
set -eu
cd "$(dirname "$0")/.."

server='' check_options='' migrate_options=''
for argument; do
    case $argument in
    --out-of-order | --prune) migrate_options="$migrate_options $argument" ;;
    --allow-breaking=*) migrate_options="$migrate_options $argument" check_options="$check_options $argument" ;;
    --ignore-dev) check_options="$check_options $argument" ;;
    -*) echo "Unknown option $argument" >&2 && exit 2 ;;
    *) server=$argument ;;
    esac
done

if grep -n '^[^#]*\(app\|smtp\)\.example\.com' deploy/Caddyfile deploy/server.toml >&2; then
    echo 'Replace app.example.com with your domain, and smtp.example.com with your mail relay.' >&2
    exit 1
fi

# The check finds the SQL that production would reject, and the page's types find undeclared queries. Both run, so
# that one attempt names every problem. Without KALAMDB_URL, the page connects to its own origin.
status=0
# shellcheck disable=SC2086 # the options are meant to be split
kalam migrate --check $check_options || status=1
(cd web && npm install --no-audit --no-fund && KALAMDB_URL='' npm run build) || status=1
if [ $status != 0 ]; then
    echo 'Nothing was released. Fix the errors above.' >&2
    exit 1
fi

sh deploy/backend.sh build
tar czf release.tar.gz --exclude=node_modules --exclude=__pycache__ --exclude='*.env' --exclude=deploy/backups \
    backend deploy migrations vendor web/dist

if [ -n "$server" ]; then
    release=/opt/assistant/$(date -u +%Y%m%d-%H%M%S)
    activate="sh $release/deploy/activate.sh$migrate_options"
    # shellcheck disable=SC2029 # the variables are meant to be expanded here
    ssh "$server" "mkdir -p $release && tar xz --no-same-owner -C $release && $activate" <release.tar.gz
fi
