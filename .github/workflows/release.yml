# Makes a release of each tag like v1.2.3, in the repository that has the tag. .ci/release lists the files.
name: release
on:
  push:
    tags: ["v*.*.*"]
permissions:
  contents: read
jobs:
  test:
    uses: ./.github/workflows/test.yml
  install:
    runs-on: ubuntu-24.04
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@v7
        with: {fetch-depth: 0, persist-credentials: false}
      - uses: ./.github/actions/languages
      - uses: actions/setup-python@v6 # of .python-version
      - run: make release-test
  publish:
    needs: [test, install]
    runs-on: ubuntu-24.04
    timeout-minutes: 60
    permissions:
      contents: write # the release
      packages: write # the image
      id-token: write # signs the provenance
      attestations: write
      artifact-metadata: write
    env:
      # GitHub signs provenance for a private repository only on its Enterprise Cloud plan.
      PROVENANCE: ${{ !github.event.repository.private || vars.PROVENANCE == 'true' }}
    steps:
      - uses: actions/checkout@v7
        with: {fetch-depth: 0, persist-credentials: false}
      - uses: ./.github/actions/languages
        with: {cache: false} # a release uses nothing that another run has built
      - uses: actions/setup-python@v6 # of .python-version
      - name: name the publisher
        run: |
          echo "IMAGE=ghcr.io/${GITHUB_REPOSITORY,,}" >>"$GITHUB_ENV" # registries accept only lower case
          echo "REPOSITORY_URL=$GITHUB_SERVER_URL/$GITHUB_REPOSITORY" >>"$GITHUB_ENV"
      - run: make release VERSION="$GITHUB_REF_NAME"
      - name: push the image
        id: image
        env: {GH_TOKEN: "${{ github.token }}"}
        run: |
          skopeo login ghcr.io --username "$GITHUB_ACTOR" --password-stdin <<<"$GH_TOKEN"
          skopeo copy --all --digestfile "$RUNNER_TEMP/digest" "oci-archive:dist/txsvc_${GITHUB_REF_NAME#v}_image.tar" "docker://$IMAGE:$GITHUB_REF_NAME"
          echo "digest=$(<"$RUNNER_TEMP/digest")" >>"$GITHUB_OUTPUT"
      - name: sign the provenance of the image
        if: env.PROVENANCE == 'true'
        uses: actions/attest@v4
        with: {subject-name: "${{ env.IMAGE }}", subject-digest: "${{ steps.image.outputs.digest }}"}
      - name: sign the provenance of the files
        if: env.PROVENANCE == 'true'
        id: provenance
        uses: actions/attest@v4
        with: {subject-checksums: dist/SHA256SUMS}
      # This step is last, so that nobody sees a release without its image.
      - name: publish the files
        env: {GH_TOKEN: "${{ github.token }}", BUNDLE: "${{ steps.provenance.outputs.bundle-path }}"}
        run: |
          [ -z "$BUNDLE" ] || cp "$BUNDLE" "dist/txsvc_${GITHUB_REF_NAME#v}_provenance.json"
          options=(--verify-tag --generate-notes)
          [[ $GITHUB_REF_NAME != *-* ]] || options+=(--prerelease)
          gh release create "$GITHUB_REF_NAME" dist/* "${options[@]}"
