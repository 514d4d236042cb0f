# For a tag such as v0.5.0: builds and tries the packages and the image, and attaches them to a draft release.
name: release

on:
  push:
    tags: ["v*"]

permissions:
  contents: read

jobs:
  build:
    # A failure on ARM must not hold back the other packages.
    continue-on-error: ${{ matrix.architecture == 'aarch64' }}
    strategy:
      fail-fast: false
      matrix:
        include:
          - { runner: ubuntu-24.04, architecture: x86_64, layout: "on" }
          # tools/layout supports only x86-64.
          - { runner: ubuntu-24.04-arm, architecture: aarch64, layout: "off" }
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 120
    # The container's glibc bounds the one that users need. The layout samples with perf, and the drill mounts.
    container:
      image: rust:1.95-bookworm
      options: --privileged --init --shm-size 8g
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - name: Compare the tag with the version
        run: grep -Fx "version = \"${GITHUB_REF_NAME#v}\"" Cargo.toml
      - run: make dist LAYOUT=${{ matrix.layout }}
      - name: Install and try the packages
        run: tools/setup ci && sql-tests/drills/glibc && sql-tests/drills/dist target/dist
      - name: Build the image
        env:
          BUILDER: buildah
          BUILDAH_ISOLATION: chroot
          STORAGE_DRIVER: vfs
        run: |
          apt-get install -y --no-install-recommends buildah
          deploy/oci/build
          version=${GITHUB_REF_NAME#v}
          archive=target/dist/meridian-$version-image-${{ matrix.architecture }}.tar
          buildah run "$(buildah from "meridian:$version")" /usr/bin/meridian version
          buildah push "meridian:$version" "docker-archive:$archive:meridian:$version"
          gzip "$archive"
      - uses: actions/upload-artifact@v4
        with:
          name: ${{ matrix.architecture }}
          path: target/dist/meridian*
          if-no-files-found: error

  draft:
    needs: build
    runs-on: ubuntu-24.04
    permissions:
      contents: write
    steps:
      - uses: actions/download-artifact@v4
        with:
          merge-multiple: true
      - name: Make a draft release
        env:
          GH_TOKEN: ${{ github.token }}
          GH_REPO: ${{ github.repository }}
        run: |
          sha256sum meridian* >SHA256SUMS
          gh release create "$GITHUB_REF_NAME" --draft --verify-tag --title "Meridian ${GITHUB_REF_NAME#v}" \
            --notes "Read CHANGELOG.md before you upgrade." meridian* SHA256SUMS
