#!/bin/sh
# Activates the release that contains this file. Run it as root on the server. If the installation, the configuration
# check or a migration fails, the previous backend and page keep running. If the backend or the proxy fails
# afterward, the previous release is activated again. release.sh passes on its options.
set -eu
umask 022
cd -P "$(dirname "$0")/.."
exec 9>/opt/assistant/lock
flock -n 9 || { echo 'Another release is being activated. Try again after it has finished.' >&2 && exit 1; }
current=/opt/assistant/current
previous=$(readlink -e $current || echo "$PWD")

# Prints a line. A closed connection is not an error, because the script must still complete or undo the release.
say() {
    printf '%s\n' "$*" || true
}

# Makes a release's backend, page and proxy configuration the active ones. Fails if the proxy or the backend does.
# Each step checks its status, because `set -e` does not apply in a condition.
switch_to() {
    ln -sfn "$1" $current &&
        install -m 644 "$1/deploy/assistant.service" /etc/systemd/system/ &&
        install -m 644 "$1/deploy/Caddyfile" /etc/caddy/ &&
        systemctl daemon-reload &&
        systemctl enable --quiet assistant || return
    failed=''
    systemctl reload-or-restart caddy || failed='-u caddy'
    { systemctl restart assistant && backend_works; } || failed="${failed:+$failed }-u assistant"
    [ -z "$failed" ]
}

# A backend can open its port and then crash, so the same process must still be running a few seconds later.
backend_works() {
    curl -s -o /dev/null -m 5 --retry 30 --retry-delay 1 --retry-connrefused http://127.0.0.1:8000/ || return
    pid=$(systemctl show -p MainPID --value assistant)
    sleep 5
    [ "$pid" != 0 ] && [ "$(systemctl show -p MainPID --value assistant)" = "$pid" ]
}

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
trap '' HUP INT PIPE # From here on, an interruption could leave a release active that does not work.
# shellcheck source=/dev/null disable=SC2086 # the options are meant to be split
(set -a && . $variables && kalam migrate $options) || exit 1
# A release can be returned to if the database has had no further breaking migration since it saved this list.
kalam migrate status >migrations.status
touch "$previous/migrations.status"
kalam --file deploy/backups.sql

# An open page loads its lazy components from the active release, which therefore also gets the hashed assets of the
# previous ones. An archive has only a release's own assets, so that old ones do not accumulate.
archives=/opt/assistant/assets
mkdir -p $archives web/dist/assets
[ -e assets.tar ] || tar cf assets.tar -C web/dist assets
# The active release has no archive if it has failed.
archive=$archives/$(basename "$previous").tar
[ -e "$archive" ] || cp "$previous/assets.tar" "$archive"
find $archives -name '*.tar' -print0 | xargs -0 -r -n 1 tar x --skip-old-files -C web/dist -f

if ! switch_to "$PWD"; then
    say "The release did not start. See: journalctl ${failed:-}" >&2
    if [ "$previous" = "$PWD" ]; then
        say 'There is no previous release to return to.' >&2
    elif breaking=$(grep '^breaking ' migrations.status | grep -vxFf "$previous/migrations.status"); then
        say "$breaking" >&2
        say 'The failed release stays active, because the previous one may not work after a breaking migration.' >&2
        say "Release a fix, or return anyway with: sh $previous/deploy/activate.sh" >&2
    else
        # A page may have been opened since the switch. Failing to serve it must not prevent the return.
        tar xf assets.tar --skip-old-files -C "$previous/web/dist" || true
        if switch_to "$previous"; then
            say "Returned to $previous. The migrations and the database's configuration were not undone." >&2
        else
            say "Returned to $previous, which did not start either." >&2
        fi
    fi
    exit 1
fi

# Keep the assets of the last five releases that have worked.
cp assets.tar "$archives/$(basename "$PWD").tar"
# shellcheck disable=SC2012 # the names are timestamps
ls -t $archives/*.tar | tail -n +6 | xargs rm -f

# The previous page needed its statements until now.
if [ -n "$prune" ]; then
    kalam migrate --prune
fi
say "Activated $PWD"
