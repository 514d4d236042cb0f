# When a draft release is published: pushes its images and the Helm chart to the repository's registry.
name: publish

on:
  release:
    types: [published]

permissions:
  contents: read
  packages: write

jobs:
  push:
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    env:
      GH_TOKEN: ${{ github.token }}
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - name: Push the images and the chart
        run: |
          version=${GITHUB_REF_NAME#v} image=ghcr.io/${GITHUB_REPOSITORY,,} parts=()
          docker login ghcr.io --username "$GITHUB_ACTOR" --password-stdin <<<"$GH_TOKEN"
          gh release download "$GITHUB_REF_NAME" --pattern '*-image-*.tar.gz'
          for archive in meridian-*-image-*.tar.gz; do
            architecture=${archive##*-image-}
            part=$image:$version-${architecture%.tar.gz}
            loaded=$(docker load --quiet --input "$archive")
            docker tag "${loaded##* }" "$part"
            docker push "$part"
            parts+=("$part")
          done
          docker buildx imagetools create --tag "$image:$version" "${parts[@]}"

          sed -i "s|^  repository: .*|  repository: $image|" deploy/helm/meridian/values.yaml
          helm package deploy/helm/meridian --version "$version" --app-version "$version"
          helm registry login ghcr.io --username "$GITHUB_ACTOR" --password-stdin <<<"$GH_TOKEN"
          helm push "meridian-$version.tgz" "oci://$image/charts"
