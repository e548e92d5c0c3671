# shellcheck shell=bash disable=SC2034 # the scripts that source this file use the variables
# Derives the addresses of a release from the GitHub repository: GITHUB_REPOSITORY (OWNER/NAME), or else the remote
# `origin`. No address is fixed, because the name KalamDB on registries and in domains belongs to another project.
#
#   $homepage     the repository's page, or an empty string if the repository is not on GitHub
#   $image        the name of the container image, without a tag; a local name if the repository is not on GitHub
#   $maintainer   the maintainer of the Debian package, which MAINTAINER overrides

repository=${GITHUB_REPOSITORY:-$({ git remote get-url origin 2>/dev/null || true; } |
    sed -nE 's#/$##; s#\.git$##; s#^(.*[@/])?github\.com[:/]([^/]+/[^/]+)$#\2#p')}
if [ -n "$repository" ]; then
    homepage=https://github.com/$repository
    image=ghcr.io/${repository,,}
    maintainer=${MAINTAINER:-"${repository%/*} <${repository%/*}@users.noreply.github.com>"}
else
    homepage=
    image=kalamdb
    maintainer=${MAINTAINER:-"Local build <root@localhost>"}
fi
