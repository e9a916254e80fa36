# Publishes a release for a tag such as v0.4.0. This workflow has never run; `cargo xtask dist`, which does its work, has.
name: release
on:
  push:
    tags: ["v*"]
permissions:
  contents: write
  packages: write
jobs:
  release:
    runs-on: ubuntu-24.04
    env:
      GH_TOKEN: ${{ github.token }}
    steps:
      - uses: actions/checkout@v4
      - name: Build
        run: |
          grep -qxF "version = \"${GITHUB_REF_NAME#v}\"" Cargo.toml
          sudo apt-get update
          sudo apt-get install --yes buildah skopeo musl-tools
          REGISTRY="ghcr.io/${GITHUB_REPOSITORY_OWNER,,}" BASE=docker.io/library/alpine:3.22 cargo xtask dist
      - name: Publish
        run: |
          version=${GITHUB_REF_NAME#v} registry=ghcr.io/${GITHUB_REPOSITORY_OWNER,,}
          skopeo login ghcr.io --username "$GITHUB_ACTOR" --password-stdin <<<"$GH_TOKEN"
          for image in server etcd client; do
            skopeo copy --all "oci-archive:target/dist/almadia-$image-$version.oci.tar" "docker://$registry/almadia/$image:$version"
          done
          skopeo copy "oci-archive:target/dist/almadia-chart-$version.oci.tar" "docker://$registry/charts/almadia:$version"
          gh release create "$GITHUB_REF_NAME" target/dist/* --notes-file CHANGELOG.md
