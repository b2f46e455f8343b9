# shellcheck shell=bash
# private_apt DIRECTORY SUITE [ARCHITECTURE]: gives apt lists of its own in the absolute DIRECTORY, for a Debian release
# or a further architecture that this machine is not set up for. Sets apt_options, which apt-get and apt-cache take.
private_apt() {
    local apt=$1 suite=$2 keyring=/usr/share/keyrings/debian-archive-keyring.gpg native mirror security
    native=$(dpkg --print-architecture)
    apt_options=(-qq -o APT::Sandbox::User=root -o "Dir::Etc::sourcelist=$apt/sources.list" -o Dir::Etc::sourceparts=-
        -o "Dir::State::lists=$apt/lists" -o Dir::State::status=/dev/null -o "Dir::Cache=$apt/cache"
        -o "APT::Architectures=$native,${3:-$native}")
    mkdir -p "$apt/lists/partial" "$apt/cache"
    # shellcheck disable=SC2016 # The field is apt's.
    mirror=$(apt-get indextargets --format '$(REPO_URI)' 'Label: Debian' | sed -n 1p)
    # shellcheck disable=SC2016
    security=$(apt-get indextargets --format '$(REPO_URI)' 'Label: Debian-Security' | sed -n 1p)
    echo "deb [signed-by=$keyring] $mirror $suite main" >"$apt/sources.list"
    [[ -z $security || $suite == *-backports ]] || echo "deb [signed-by=$keyring] $security $suite-security main" >>"$apt/sources.list"
    apt-get "${apt_options[@]}" update
}
