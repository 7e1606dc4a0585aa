# Makes a release of each tag like v1.2.3: .ci/release has what belongs to it.
name: release
on:
  push:
    tags: ["v*.*.*"]
permissions:
  contents: write # the release
  packages: write # the image
jobs:
  release:
    runs-on: ubuntu-24.04
    steps:
      - uses: actions/checkout@v4
        with: {fetch-depth: 0}
      - uses: actions/setup-go@v5
        with: {go-version-file: go.mod}
      - run: make release-test
      - run: make release VERSION="$GITHUB_REF_NAME"
      - name: publish the files
        env: {GH_TOKEN: "${{ github.token }}"}
        run: gh release create "$GITHUB_REF_NAME" dist/* --verify-tag --generate-notes
      - name: publish the image
        env: {GH_TOKEN: "${{ github.token }}"}
        run: |
          skopeo login ghcr.io --username "$GITHUB_ACTOR" --password-stdin <<<"$GH_TOKEN"
          skopeo copy --all "oci-archive:dist/txsvc_${GITHUB_REF_NAME#v}_image.tar" "docker://ghcr.io/txsvc/txsvc:$GITHUB_REF_NAME"
