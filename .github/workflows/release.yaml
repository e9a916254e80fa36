# Publishes the release of a tag such as v0.5.0, if the release check and the tests pass.
#
# This workflow has not run on GitHub. tests/workflows runs its steps as an ordinary user, with registries on loopback.
# The only stand-ins there are GitHub's own calls: actions/checkout, actions/setup-python, mamba-org/setup-micromamba
# and `gh release create`.
name: release
on:
  push:
    tags: ["v*"]
permissions:
  contents: read
jobs:
  verify:
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - uses: actions/setup-python@v7
        with:
          python-version-file: .python-version
      - name: Compare the tag with the version
        run: |
          grep -qxF "version = \"${GITHUB_REF_NAME#v}\"" Cargo.toml ||
            { echo "The tag $GITHUB_REF_NAME does not name the version in Cargo.toml"; exit 1; }
      # The stages take longer than a job may, so this reads their results from the committed .ci/history.txt.
      # A release may shorten the long searches to a tenth. The workflow for pull requests checks the advisories.
      - name: Check that every stage has passed
        run: .ci/run --release-check --history /dev/null --allow-skip advisories --allow-skip '90 % of the search'
      - name: Install the pinned Rust toolchain
        run: rustup toolchain install --no-self-update
      - name: Test
        run: cargo test --workspace --locked
  publish:
    needs: verify
    runs-on: ubuntu-24.04
    timeout-minutes: 180
    permissions:
      contents: write
      packages: write
    env:
      REGISTRY_HOST: ${{ vars.REGISTRY_HOST || 'ghcr.io' }}
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - uses: actions/setup-python@v7
        with:
          python-version-file: .python-version
      # scripts/dist.sh installs the pinned Helm with it.
      - uses: mamba-org/setup-micromamba@v3
        with:
          init-shell: none
      - name: Install the tools
        run: |
          rustup toolchain install --no-self-update
          sudo apt-get update
          sudo apt-get install --yes buildah musl-tools skopeo uidmap
      - name: Build
        env:
          BASE: ${{ vars.CLIENT_BASE_IMAGE || 'docker.io/library/alpine:3.22' }}
        run: REGISTRY="$REGISTRY_HOST/${GITHUB_REPOSITORY_OWNER,,}" cargo xtask dist
      - name: Push the images and the chart
        env:
          TOKEN: ${{ github.token }}
        run: |
          version=${GITHUB_REF_NAME#v} registry=$REGISTRY_HOST/${GITHUB_REPOSITORY_OWNER,,}
          export REGISTRY_AUTH_FILE=$RUNNER_TEMP/auth.json
          skopeo login "$REGISTRY_HOST" --username "$GITHUB_ACTOR" --password-stdin <<<"$TOKEN"
          for image in server etcd client; do
            skopeo copy --all "oci-archive:target/dist/almadia-$image-$version.oci.tar" "docker://$registry/almadia/$image:$version"
          done
          skopeo copy "oci-archive:target/dist/almadia-chart-$version.oci.tar" "docker://$registry/charts/almadia:$version"
      - name: Create the release
        env:
          GH_TOKEN: ${{ github.token }}
        run: gh release create "$GITHUB_REF_NAME" target/dist/* --notes-file CHANGELOG.md
