name: Release

on:
  push:
    tags: ["v*"]

permissions:
  contents: read

env:
  SMR_RELEASE_URL: ${{ github.server_url }}/${{ github.repository }}/releases/download/${{ github.ref_name }}

jobs:
  test:
    uses: ./.github/workflows/ci.yml

  nix:
    runs-on: ubuntu-latest
    steps:
      - uses: actions/checkout@v4
      - uses: cachix/install-nix-action@v31
      - run: nix build --print-build-logs

  mac:
    runs-on: macos-latest
    steps:
      - uses: actions/checkout@v4
      - run: |
          . .ci/toolchain.sh
          SMR_BUILD_COMMIT=$(git rev-parse --short=7 HEAD) cargo build --release --locked --package smrctl
      - run: target/release/smrctl --version
      - uses: actions/upload-artifact@v4
        with: {name: mac, path: target/release/smrctl}

  dist:
    needs: mac
    runs-on: ubuntu-latest
    container: rust:1-trixie
    steps:
      - uses: actions/checkout@v4
      - uses: actions/download-artifact@v4
        with: {name: mac, path: /tmp/mac}
      - run: |
          git config --global --add safe.directory "$PWD"
          . .ci/toolchain.sh
          rustup target add aarch64-unknown-linux-gnu
          cargo xtask dist --url "$SMR_RELEASE_URL" --mac-client /tmp/mac/smrctl --out /tmp/dist
      - name: The tag names the version
        run: test -e "/tmp/dist/smr-${GITHUB_REF_NAME#v}-linux-amd64.tar.gz"
      - uses: actions/upload-artifact@v4
        with: {name: dist, path: /tmp/dist}

  publish:
    needs: [test, nix, dist]
    runs-on: ubuntu-latest
    permissions:
      contents: write
      packages: write
    env:
      GH_TOKEN: ${{ github.token }}
    steps:
      - uses: actions/download-artifact@v4
        with: {name: dist, path: dist}
      - name: Publish the image
        run: |
          version=${GITHUB_REF_NAME#v} image=ghcr.io/${GITHUB_REPOSITORY,,}
          docker login ghcr.io --username "$GITHUB_ACTOR" --password-stdin <<<"$GH_TOKEN"
          for arch in amd64 arm64; do
            docker load --input "dist/smr-$version-linux-$arch-image.tar"
            docker tag "smr:$version" "$image:$version-$arch"
            docker push "$image:$version-$arch"
          done
          docker buildx imagetools create --tag "$image:$version" "$image:$version-amd64" "$image:$version-arm64"
      - name: Publish the files
        run: gh release create "$GITHUB_REF_NAME" dist/* --repo "$GITHUB_REPOSITORY" --verify-tag --generate-notes
