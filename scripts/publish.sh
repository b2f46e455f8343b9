#!/usr/bin/env bash
# Publishes the signed files in dist/, or in DIST, as a release of the repository in which a workflow runs.
#
#   publish.sh names     prints the release's addresses, as variables for `make dist` and `make sign`
#   publish.sh images    pushes both images and the chart, as GITHUB_ACTOR with the password in REGISTRY_TOKEN
#   publish.sh files     creates the release of the tag with all files, as the holder of GH_TOKEN
#
# REGISTRY is the host of the container registry, and RELEASE_PUBLIC_KEY the key that `make dist` has built into the command.
# GitHub sets GITHUB_SERVER_URL, GITHUB_REPOSITORY and GITHUB_REF_NAME.
set -euo pipefail
cd "$(dirname "$0")/.."
export PATH="$PWD/.tools/bin:$PATH"
. scripts/say.sh

require() { # VARIABLE...
    local name
    for name; do [ -n "${!name:-}" ] || die "$name is not set: see the top of scripts/publish.sh"; done
}

require REGISTRY GITHUB_SERVER_URL GITHUB_REPOSITORY GITHUB_REF_NAME
dist=${DIST:-dist} tag=$GITHUB_REF_NAME
version=$(sed -n 's/^version = "\(.*\)"/\1/p' Cargo.toml)
[ "$tag" = "v$version" ] || die "the tag is $tag, but Cargo.toml has the version $version"
url=$GITHUB_SERVER_URL/$GITHUB_REPOSITORY/releases/download/$tag
# Registries allow only lower case.
image=$REGISTRY/${GITHUB_REPOSITORY,,}
node_image=$image-node charts=oci://$image/charts
scratch=$(mktemp -d)
trap 'rm -rf "$scratch"' EXIT

# Checks the files as install.sh will, so that nothing is published which it would refuse.
verify() {
    grep -qsxF "release_url='$url'" "$dist/install.sh" || die "$dist is not signed for $url: run make sign with that RELEASE_URL"
    require RELEASE_PUBLIC_KEY
    grep -qxF "release_key='$(cut -d' ' -f1,2 <<<"$RELEASE_PUBLIC_KEY")'" "$dist/install.sh" ||
        die "$dist is signed with another key than RELEASE_PUBLIC_KEY, so its command would refuse its own release"
    sed -n "s/^release_key='\(.*\)'$/release \1/p" "$dist/install.sh" >"$scratch/signers"
    ssh-keygen -Y verify -n litek8s-release -I release -f "$scratch/signers" -s "$dist/SHA256SUMS.sig" <"$dist/SHA256SUMS" ||
        die "$dist/SHA256SUMS is not signed by the key in install.sh: run make sign"
    (cd "$dist" && sha256sum --quiet --check SHA256SUMS) || die "$dist does not match its sums: run make dist"
}

push_images() {
    require GITHUB_ACTOR REGISTRY_TOKEN
    local chart=$dist/litek8s-$version.tgz file
    for file in "$dist/litek8s-$version"-{image,node-image}.tar "$chart"; do
        [ -e "$file" ] || die "$file is missing: run make dist for both architectures"
    done
    helm show values "$chart" >"$scratch/values.yaml"
    grep -qxF "  repository: \"$image\"" "$scratch/values.yaml" || die "$chart does not name $image: run make dist with that RELEASE_IMAGE"
    # Both programs read this format. The file is removed at the end.
    export REGISTRY_AUTH_FILE=$scratch/auth.json HELM_REGISTRY_CONFIG=$scratch/auth.json
    skopeo login --username "$GITHUB_ACTOR" --password-stdin "$REGISTRY" <<<"$REGISTRY_TOKEN"
    say "pushing $image:$version"
    skopeo copy --all --retry-times 3 "oci-archive:$dist/litek8s-$version-image.tar" "docker://$image:$version"
    say "pushing $node_image:$version"
    skopeo copy --all --retry-times 3 "oci-archive:$dist/litek8s-$version-node-image.tar" "docker://$node_image:$version"
    helm push "$chart" "$charts"
}

notes() {
    cat <<END
| To install | Run |
| --- | --- |
| the command on macOS or Linux | \`curl -fsSL $url/install.sh \\| sh\` |
| the command on Windows | \`irm $url/install.ps1 \\| iex\` |
| a server, as root | \`curl -fsSL $url/install.sh \\| sh -s -- server\` |
| the networking add-on | \`helm install suite $charts/litek8s --version $version -n vips --create-namespace\` |

The images are \`$image:$version\` for the chart, and \`$node_image:$version\` for nodes.
\`SHA256SUMS\` is signed with the key \`$(cut -d' ' -f2- "$scratch/signers")\`.

See [what has changed]($GITHUB_SERVER_URL/$GITHUB_REPOSITORY/blob/$tag/CHANGELOG.md), and
[the upgrade notes]($GITHUB_SERVER_URL/$GITHUB_REPOSITORY/blob/$tag/docs/operate/upgrades.md).
END
}

create_release() {
    local files=("$dist/SHA256SUMS" "$dist/SHA256SUMS.sig") options=() name
    while read -r _ name; do files+=("$dist/$name"); done <"$dist/SHA256SUMS"
    [[ $version != *-* ]] || options+=(--prerelease)
    notes >"$scratch/notes.md"
    # gh keeps the release as a draft until it has uploaded every file.
    gh release create "$tag" --repo "$GITHUB_REPOSITORY" --verify-tag --title "litek8s $version" \
        --notes-file "$scratch/notes.md" "${options[@]}" "${files[@]}"
}

case ${1:-} in
names) printf '%s\n' "RELEASE_URL=$url" "RELEASE_IMAGE=$image" "LITEK8S_NODE_IMAGE=$node_image" ;;
images) verify; push_images ;;
files) verify; create_release ;;
*) die "give names, images or files" ;;
esac
