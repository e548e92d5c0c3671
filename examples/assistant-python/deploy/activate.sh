#!/bin/sh
# Activates the release that contains this file. Run it as root on the server. If the installation, the configuration
# check or a migration fails, the previous backend and page keep running. release.sh passes on its options.
set -eu
umask 022
cd -P "$(dirname "$0")/.."

chmod -R a+rX . # The backend and Caddy run as other users.
sh deploy/backend.sh install
caddy adapt --config deploy/Caddyfile >/dev/null

# The database restarts only if its configuration has changed, and returns to the previous one if it cannot start.
config=/etc/kalamdb/server.toml
if ! cmp -s deploy/server.toml $config; then
    if [ -e $config.deployed ] && ! cmp -s $config.deployed $config; then
        echo "$config was edited on this machine. Move the changes to deploy/server.toml, or to" >&2
        echo "/etc/kalamdb/environment if they apply only here. Then delete $config.deployed." >&2
        exit 1
    fi
    install -m 644 --backup=simple deploy/server.toml $config
    if ! systemctl restart kalamdb; then
        mv $config~ $config
        systemctl reset-failed kalamdb
        systemctl restart kalamdb
        echo 'The database did not start with deploy/server.toml. See: journalctl -u kalamdb' >&2
        exit 1
    fi
fi
cp $config $config.deployed

# The previous backend still runs during and after the migrations, so they must be compatible with it.
variables=/etc/assistant-migrations.env
touch $variables
chmod 600 $variables
options='' prune=''
for option; do
    case $option in
    --out-of-order | --allow-breaking=*) options="$options $option" ;;
    --prune) prune=$option options="$options --will-prune" ;;
    *) echo "Unknown option $option" >&2 && exit 2 ;;
    esac
done
# shellcheck source=/dev/null disable=SC2086 # the options are meant to be split
(set -a && . $variables && kalam migrate $options)
kalam --file deploy/backups.sql

ln -sfn "$PWD" /opt/assistant/current
install -m 644 deploy/assistant.service /etc/systemd/system/
install -m 644 deploy/Caddyfile /etc/caddy/
systemctl daemon-reload
systemctl enable --quiet assistant
systemctl restart assistant
systemctl reload-or-restart caddy

if ! curl -s -o /dev/null --retry 30 --retry-delay 1 --retry-connrefused http://127.0.0.1:8000/; then
    echo 'The backend did not start. See: journalctl -u assistant' >&2
    exit 1
fi
# The previous page needed its statements until now.
if [ -n "$prune" ]; then
    kalam migrate --prune
fi
echo "Activated $PWD"
