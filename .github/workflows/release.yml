# Publishes a release when a tag such as v0.3.0 is pushed. A manual run builds and tests the same files, and publishes
# nothing. docs/internals/release.md describes the procedure.
name: Release
on:
  push:
    tags: ["v[0-9]*"]
  workflow_dispatch:
permissions:
  contents: read
jobs:
  test:
    strategy:
      fail-fast: false
      matrix:
        debian: ["12", "13"]
    uses: ./.github/workflows/debian.yml
    with:
      command: make test ONLY=.
      debian: ${{ matrix.debian }}
  amd64:
    uses: ./.github/workflows/debian.yml
    with:
      command: make release test-packages
      artifact: dist-amd64
  # The release includes the files for arm64 only if they pass the package tests.
  arm64:
    uses: ./.github/workflows/debian.yml
    with:
      command: make release test-packages
      artifact: dist-arm64
      runner: ubuntu-24.04-arm
      optional: true
  publish:
    if: github.event_name == 'push'
    needs: [test, amd64, arm64]
    runs-on: ubuntu-24.04
    permissions:
      contents: write
      packages: write
    defaults:
      run:
        shell: bash # enables pipefail
    env:
      GH_TOKEN: ${{ github.token }}
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: actions/download-artifact@v5
        with:
          pattern: dist-arm64
          merge-multiple: true
          path: build/dist
      # The files that do not depend on the architecture are replaced by those of this build.
      - uses: actions/download-artifact@v5
        with:
          name: dist-amd64
          path: build/dist
      - name: Compute the checksums of both architectures
        working-directory: build/dist
        run: rm SHA256SUMS && sha256sum -- * >../SHA256SUMS && mv ../SHA256SUMS .
      - name: Push the image
        run: |
          source scripts/repository.sh
          version=${GITHUB_REF_NAME#v}
          docker login "${image%%/*}" --username "$GITHUB_ACTOR" --password-stdin <<<"$GH_TOKEN"
          images=()
          for archive in build/dist/*-image.tar; do
            name=${archive##*/kalamdb-}
            images+=("$image:${name%-image.tar}")
            docker load --input "$archive"
            docker tag "kalamdb:$version" "${images[-1]}"
            docker push "${images[-1]}"
          done
          docker buildx imagetools create --tag "$image:$version" --tag "$image:latest" "${images[@]}"
      - name: Create the release
        run: |
          awk -v version="${GITHUB_REF_NAME#v}" '$1 == "##" { found = $2 == version; next } found' CHANGELOG.md |
            gh release create "$GITHUB_REF_NAME" build/dist/* --verify-tag --title "KalamDB ${GITHUB_REF_NAME#v}" \
              --notes-file -
