#!/usr/bin/env bash
# test-pages.sh [PAGE...]: does what the pages of docs/operating say, word for word and from top to bottom, each on a
# fresh Debian 12 where KalamDB is installed (install.md does that itself). As root, after `make package`.
#
# A page is one session of a shell. Its ```sh blocks run as they are, its ```sql blocks in `kalam`. A block must
# succeed; one that is followed by a ```text block must print that instead, where … stands for anything. Others are
# for reading. What a test cannot have stands in comments of the page, and is printed:
#
#   <!-- instead of a domain: db.example.com is this machine      <!-- not tried: needs a Docker engine -->
#   echo 127.0.0.1 db.example.com >>/etc/hosts                    ```sh
#   -->                                                           docker compose up -d
#                                                                 ```
set -euo pipefail
cd "$(dirname "$0")/.."
. scripts/machine.sh

# The page as a script, whose output is one line a comment and, when a block fails, that block's place and output.
to_script() {
    cat <<'END'
set -eo pipefail
out=$(mktemp)
exec 3>&1 # a block that fails leaves standard output where it was
trap '[ $? -eq 0 ] || { echo "line $at:"; cat "$out"; } >&3' EXIT
must_print() {
    local want pattern
    want=$(cat)
    pattern=$(sed 's/[][*?\\]/\\&/g; s/…/*/g' <<<"$want")
    # shellcheck disable=SC2053 # a pattern
    [[ $(cat "$out") == $pattern ]] || { printf 'should have printed:\n%s\nbut printed, ' "$want"; exit 1; }
}
END
    awk '
        # A block waits for the next one, which may be what it has to print.
        function end_block(prints) {
            if (block != "") printf "at=%d\n{\n%s} >\"$out\" 2>&1 </dev/null%s\n", at, block, prints ? " || true" : ""
            block = ""
        }
        /^(```|-->)$/ && kind {
            if (kind == "sql") block = block "END_OF_SQL\n"
            if (kind == "text") print "END_OF_TEXT"
            kind = ""
            next
        }
        kind == "sh" || kind == "sql" { block = block $0 "\n" }
        kind == "text" { print }
        kind { next }
        /^```text$/ && block {
            end_block(1)
            print "must_print <<\"END_OF_TEXT\""
            kind = "text"
        }
        /^<!-- (instead of|not tried)/ {
            end_block()
            said = $0
            gsub(/^<!-- | -->$|\047/, "", said)
            print "echo \047" said "\047"
            skip = /^<!-- not tried/
            kind = skip ? "" : "sh"
            at = NR
        }
        /^```/ && !kind {
            end_block()
            at = NR
            kind = substr($0, 4)
            if (skip || (kind != "sh" && kind != "sql")) kind = "other"
            if (kind == "sql") block = "kalam <<\"END_OF_SQL\"\n"
            skip = 0
        }
        END { end_block() }
    ' "$1"
}

if [ $# -eq 0 ]; then
    for page in docs/operating/*.md; do # cluster.md needs three servers: tests/it/cluster_docs.test.ts runs it
        [ "$page" = docs/operating/cluster.md ] || set -- "$@" "$page"
    done
fi
failed=0
for page in "$@"; do
    start_machine
    cp build/package/kalamdb[_-]* "$machine/root/"
    [ "$(basename "$page")" = install.md ] || on_machine sh -c 'apt-get install -q ./kalamdb_*.deb' >/dev/null 2>&1
    to_script "$page" >"$machine/root/.page"
    if on_machine bash .page >"$work/said" 2>&1; then # no pipe: a server that a page has started would keep it open
        echo "ok     $page"
    else
        echo "FAILED $page"
        failed=$((failed + 1))
    fi
    sed 's/^/       /' "$work/said"
done
echo "$(($# - failed)) passed, $failed failed"
[ "$failed" -eq 0 ]
