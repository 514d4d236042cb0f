# How scripts install their programs. Each function is quick when its packages are there.

# from_debian PACKAGE...
from_debian() {
    [ "$(dpkg-query -Wf '${db:Status-Status}\n' "$@" 2>/dev/null | grep -cx installed)" != $# ] || return 0
    local sudo=()
    [ "$(id -u)" = 0 ] || sudo=(sudo)
    # A policy that answers 101 keeps packages from starting their daemons.
    step "install $*" "${sudo[@]}" bash -ec '
        policy=/usr/sbin/policy-rc.d
        if [ ! -e $policy ]; then
            trap "rm $policy" EXIT
            printf "#!/bin/sh\nexit 101\n" >$policy
            chmod +x $policy
        fi
        apt-get update -qq
        DEBIAN_FRONTEND=noninteractive apt-get install -y -qq --no-install-recommends "$@"' - "$@"
}

# Fills FOLDER by COMMAND, unless the same command has already done so. usage: once FOLDER COMMAND...
once() {
    local folder=$1
    shift
    [ "$(cat "$folder.made" 2>/dev/null)" != "$*" ] || return 0
    rm -rf "$folder" "$folder.made"
    mkdir -p "$(dirname "$folder")"
    step "install ${folder##*/}" "$@"
    echo "$*" >"$folder.made"
}

# from_conda PACKAGE VERSION
from_conda() {
    local folder=$APPLICATIONS_HOME/conda/$1-$2
    once "$folder" micromamba create -y -q -p "$folder" -c conda-forge "$1=$2"
    PATH=$folder/bin:$PATH
}

# Links the packages into the working folder. usage: from_npm PACKAGE@VERSION...
from_npm() {
    local folder=$APPLICATIONS_HOME/npm/$name
    command -v npm >/dev/null || from_debian npm
    once "$folder" npm install --no-audit --no-fund --no-update-notifier --ignore-scripts --prefix "$folder" "$@"
    ln -s "$folder/node_modules" .
    PATH=$folder/node_modules/.bin:$PATH
}

# from_pypi REQUIREMENT...
from_pypi() {
    local folder=$APPLICATIONS_HOME/pypi/$name
    once "$folder" make_environment "$folder" "$@"
    PATH=$folder/bin:$PATH
}

make_environment() {
    python3 -m venv "$1"
    "$1/bin/pip" install --quiet --no-compile "${@:2}"
}

# Sets `source` to the unpacked source distribution, since wheels leave out the tests. usage: pypi_source PACKAGE VERSION
pypi_source() {
    source=$APPLICATIONS_HOME/source/$1-$2
    once "$source" unpack_source "$1" "$2"
}

unpack_source() {
    pip download --quiet --no-deps --no-binary "$1" --dest "$source" "$1==$2"
    tar -xf "$source"/*.tar.gz -C "$source" --strip-components 1
}

# Sets `unpacked` to the files of packages whose installation would insist on a local database. usage: debian_files PACKAGE...
debian_files() {
    unpacked=$APPLICATIONS_HOME/debian/$name
    once "$unpacked" unpack_packages "$@"
}

unpack_packages() {
    local package
    apt-get download -qq "$@"
    for package in *.deb; do dpkg -x "$package" "$unpacked"; done
}
