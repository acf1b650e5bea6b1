# What the tests with machines of their own share; the scripts here and those of the guide read it.
# shellcheck shell=bash

not_run() {
    echo "NOT RUN: $*"
    exit 1
}

# require COMMAND:PACKAGE...: makes sure of root, of these commands, and of control groups, and sets `groups` to where
# those are. A Debian package whose command is missing is installed.
require() {
    [ "$(id -u)" = 0 ] || not_run "a Debian is made, and systemd started, only by root"
    local need missing=()
    for need in "$@"; do
        command -v "${need%%:*}" >/dev/null || missing+=("${need##*:}")
    done
    [ ${#missing[@]} = 0 ] || install_packages "${missing[@]}"
    groups=$(findmnt --noheadings --output TARGET --types cgroup2 | head -1) || true
    [ -n "$groups" ] || not_run "there are no control groups of version 2, without which systemd does not start"
}

install_packages() {
    command -v apt-get >/dev/null || not_run "$* missing, and there is no apt-get"
    apt-get update -qq || not_run "apt-get update failed"
    DEBIAN_FRONTEND=noninteractive apt-get install -y -qq --no-install-recommends "$@" >/dev/null ||
        not_run "$* cannot be installed"
}

# choose_package ROOT [PACKAGE]: sets `package` to the given one or, without one, to one built of the source in ROOT.
choose_package() {
    package=${2:-}
    if [ -z "$package" ]; then
        package=$(cd "$1" && cargo xtask package | tee >(cat >&2) | tail -1) || not_run "the package cannot be built"
    fi
    [ -f "$package" ] || not_run "$package is no file"
    package=$(realpath "$package")
}

# make_debian DIRECTORY PACKAGES: makes a fresh Debian 12 with these packages too, unless it is there.
make_debian() {
    [ ! -d "$1" ] || return 0
    rm -rf "$1.new"
    debootstrap --variant=minbase --include="$2" bookworm "$1.new" >"$1.log" 2>&1 ||
        not_run "debootstrap failed; $1.log says why"
    mv "$1.new" "$1"
}

# start_machine ROOT GROUP CONSOLE: starts the machine with this root directory, in a new control group. `outer` is then
# the process that ends with it; the machine's first process is its child.
start_machine() {
    # Found out beforehand: in the background, `dirname` would be a child of `outer` too.
    local here
    here=$(dirname "${BASH_SOURCE[0]}")
    mkdir "$2"
    # shellcheck disable=SC2016 # for the shell that becomes the machine
    unshare --mount --pid --net --uts --ipc --fork --kill-child \
        bash -c 'echo 0 >"$1/cgroup.procs"; shift; exec unshare --cgroup "$@"' machine "$2" \
        bash "$here/machine.sh" "$1" >"$3" 2>&1 &
    outer=$!
}

# enter PROCESS COMMAND...: runs a command on the machine with this first process.
enter() {
    local first=$1
    shift
    nsenter --target "$first" --mount --pid --net --uts --ipc --cgroup --root --wd \
        env -i HOME=/root LANG=C.UTF-8 PATH=/usr/sbin:/usr/bin:/sbin:/bin "$@"
}

# remove_group GROUP: removes a control group as soon as its last process has ended.
remove_group() {
    for _ in $(seq 50); do
        find "$1" -depth -type d -exec rmdir {} + 2>/dev/null || true
        [ -d "$1" ] || break
        sleep 0.1
    done
}
