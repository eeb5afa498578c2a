# A tag vX.Y.Z publishes the packages for x86-64 and arm64, the image and the chart.
name: release
on:
  push:
    tags: ["v[0-9]+.[0-9]+.[0-9]+"]

permissions:
  contents: read

jobs:
  advisories:
    uses: ./.github/workflows/advisories.yml

  version:
    runs-on: ubuntu-24.04
    steps:
      - uses: actions/checkout@v7
      - name: The tag, the crates and the chart have the same version
        run: |
          version=${GITHUB_REF_NAME#v}
          grep -Fx "version = \"$version\"" Cargo.toml
          grep -Fx "version: $version" deploy/helm/evenkeel/Chart.yaml
          grep -Fx "appVersion: $version" deploy/helm/evenkeel/Chart.yaml

  build:
    needs: [advisories, version]
    strategy:
      matrix:
        include:
          - { architecture: amd64, runner: ubuntu-24.04 }
          - { architecture: arm64, runner: ubuntu-24.04-arm }
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 90
    permissions:
      contents: read
      packages: write
    env:
      ARCHITECTURE: ${{ matrix.architecture }}
      TOKEN: ${{ github.token }}
    steps:
      - uses: actions/checkout@v7
      # The image's build stage is Debian 12, so the packages also run there.
      - name: Build the image and the packages from one binary
        run: |
          docker build --file deploy/docker/Dockerfile --tag evenkeel .
          docker cp "$(docker create evenkeel):/usr/local/bin/evenkeel" "$RUNNER_TEMP/evenkeel"
          SOURCE_DATE_EPOCH=$(git log -1 --format=%ct) cargo xtask dist --binary "$RUNNER_TEMP/evenkeel" --out packages
      - name: Check that the image serves requests
        run: |
          docker run --detach --name trial evenkeel
          timeout 60 sh -c 'until docker exec trial evenkeel set key value; do sleep 1; done'
          docker exec trial evenkeel health --config /etc/evenkeel/evenkeel.yaml
      - name: Push the image
        run: |
          image=ghcr.io/${GITHUB_REPOSITORY,,}:${GITHUB_REF_NAME#v}-$ARCHITECTURE
          docker login ghcr.io --username "$GITHUB_ACTOR" --password-stdin <<<"$TOKEN"
          docker tag evenkeel "$image"
          docker push "$image"
      - uses: actions/upload-artifact@v7
        with:
          name: packages-${{ matrix.architecture }}
          path: packages/evenkeel*

  publish:
    needs: build
    runs-on: ubuntu-24.04
    permissions:
      contents: write
      packages: write
    env:
      GH_TOKEN: ${{ github.token }}
    steps:
      - uses: actions/checkout@v7
      - uses: actions/download-artifact@v8
        with:
          path: packages
          pattern: packages-*
          merge-multiple: true
      - name: Publish the image for both architectures, and the chart
        run: |
          image=ghcr.io/${GITHUB_REPOSITORY,,} version=${GITHUB_REF_NAME#v}
          docker login ghcr.io --username "$GITHUB_ACTOR" --password-stdin <<<"$GH_TOKEN"
          docker buildx imagetools create --tag "$image:$version" "$image:$version-amd64" "$image:$version-arm64"
          sed -i "s|^  repository: evenkeel$|  repository: $image|" deploy/helm/evenkeel/values.yaml
          helm package deploy/helm/evenkeel --destination packages
          helm registry login ghcr.io --username "$GITHUB_ACTOR" --password-stdin <<<"$GH_TOKEN"
          helm push "packages/evenkeel-$version.tgz" "oci://$image/charts"
      - name: Create the release
        working-directory: packages
        run: |
          sha256sum evenkeel* >SHA256SUMS
          gh release create "$GITHUB_REF_NAME" --verify-tag --notes "See CHANGELOG.md." ./*
