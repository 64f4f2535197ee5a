# A tag such as v1.2.3 publishes the image for both architectures and the charts, and drafts a release with all files.
# This workflow is checked by actionlint (`make lint`), and has never run.
name: Release

on:
  push: {tags: ["v*"]}

permissions: {contents: read}

jobs:
  build:
    runs-on: ubuntu-24.04
    timeout-minutes: 120
    steps:
      - uses: actions/checkout@v4
        with: {persist-credentials: false}
      - uses: actions/setup-go@v5
        with: {go-version: "1.27", cache: false}
      - name: Install the compilers for both architectures
        run: |
          sudo apt-get update
          sudo apt-get install --yes gcc-aarch64-linux-gnu protobuf-compiler libprotobuf-dev
          rustup toolchain install
          rustup target add aarch64-unknown-linux-gnu
      - run: make dist
      - name: Check that the tag names this version, and that no architecture is missing
        run: ls target/dist/quorate_"${GITHUB_REF_NAME#v}"_{amd64,arm64}.deb
      - uses: actions/upload-artifact@v4
        with: {name: dist, path: target/dist}

  publish:
    needs: build
    runs-on: ubuntu-24.04
    permissions: {contents: write, packages: write}
    env:
      GH_TOKEN: ${{ github.token }}
      GH_REPO: ${{ github.repository }}
    steps:
      - uses: actions/download-artifact@v4
        with: {name: dist}
      - run: sha256sum --check --strict SHA256SUMS
      - name: Push both images, their index and the charts
        run: |
          version=${GITHUB_REF_NAME#v}
          image=ghcr.io/${GITHUB_REPOSITORY,,}:$version
          docker login ghcr.io --username "$GITHUB_ACTOR" --password-stdin <<<"$GH_TOKEN"
          for architecture in amd64 arm64; do
            skopeo copy "oci-archive:quorate-image-$architecture.tar" "docker://$image-$architecture"
          done
          docker buildx imagetools create --tag "$image" "$image-amd64" "$image-arm64"
          for chart in quorate-crds quorate; do
            helm push "$chart-$version.tgz" "oci://ghcr.io/${GITHUB_REPOSITORY_OWNER,,}/charts"
          done
      - name: Draft the release
        run: gh release create "$GITHUB_REF_NAME" --draft --verify-tag --notes-file CONTENTS.md ./*
