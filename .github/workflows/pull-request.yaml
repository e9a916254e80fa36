# Runs the tier `always` of .ci/run. The rotation needs a machine that keeps its history; see docs/internals/testing.md.
#
# This workflow has not run on GitHub. tests/workflows runs its steps, with a table of one stage. The only stand-ins
# there are GitHub's own calls: actions/checkout, actions/setup-python, actions/setup-go, mamba-org/setup-micromamba and
# actions/upload-artifact.
name: pull request
on:
  pull_request:
permissions:
  contents: read
concurrency:
  group: ${{ github.workflow }}-${{ github.ref }}
  cancel-in-progress: true
jobs:
  gate:
    runs-on: ubuntu-24.04
    timeout-minutes: 100
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - uses: actions/setup-python@v7
        with:
          python-version-file: .python-version
      - uses: actions/setup-go@v7
        with:
          go-version-file: scripts/robustness/go.mod
          cache: false
      - uses: mamba-org/setup-micromamba@v3
        with:
          init-shell: none
      - name: Install the pinned Rust toolchain
        run: rustup toolchain install --no-self-update
      # Stages install packages and create namespaces, which needs root.
      - name: Run the stages
        run: sudo env PATH="$PATH" RUSTUP_HOME="$HOME/.rustup" .ci/run --budget 0
      - name: Make the logs readable
        if: failure()
        run: sudo chmod -R a+rX artefacts
      - uses: actions/upload-artifact@v7
        if: failure()
        with:
          name: logs
          path: artefacts
