name: languages
description: Installs the project's versions of Go, Java, Maven and Node.js.
inputs:
  cache:
    description: Whether Go may use what other runs have built.
    default: "true"
runs:
  using: composite
  steps:
    - uses: actions/setup-go@v7
      with: {go-version-file: go.mod, cache: "${{ inputs.cache }}"}
    - uses: actions/setup-java@v5
      with: {distribution: temurin, java-version: 25}
    - uses: actions/setup-node@v6
      with: {node-version: 26, package-manager-cache: false}
    - name: let the system's Maven fetch Maven 3.10
      shell: bash
      env: {VERSION: 3.10.3}
      run: |
        command -v mvn || { apt-get update -qq && apt-get install -y -qq --no-install-recommends maven; }
        mvn -q -B dependency:copy -Dartifact="org.apache.maven:apache-maven:$VERSION:tar.gz:bin" -DoutputDirectory="$RUNNER_TEMP"
        tar -xzf "$RUNNER_TEMP/apache-maven-$VERSION-bin.tar.gz" -C "$RUNNER_TEMP"
        echo "$RUNNER_TEMP/apache-maven-$VERSION/bin" >>"$GITHUB_PATH"
