#!/usr/bin/env bash
# The package on a fresh Debian 12 that runs systemd, and the container that is made of it: `cargo xtask long packages`.
#
#   tests/cluster/packages/run.sh [PACKAGE]
#
# PACKAGE is the package to test; without it one is built. Needs root and a disk with direct IO under target; missing
# Debian packages are installed. A fresh Debian 12 is kept in target/debian-12 and copied for each run.
# The last line is `N passed, M failed`. What cannot run says NOT RUN and exits 1.
#
# The machine is made of namespaces, which end with this script.
set -Eeuo pipefail
here=$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd)
root=$(cd "$here/../../.." && pwd)

# shellcheck source=SCRIPTDIR/common.sh
. "$here/common.sh"

require debootstrap:debootstrap buildah:buildah crun:crun curl:curl ip:iproute2 nsenter:util-linux pgrep:procps python3:python3
choose_package "$root" "$@"
target=${CARGO_TARGET_DIR:-$root/target}
debian=$target/debian-12
make_debian "$debian" systemd

work=$(mktemp -d "$target/packages.XXXXXX")
group=$groups/evenkeel-packages-$$
outer=
cleanup() {
    if [ -n "$outer" ]; then
        # The first process of the machine ends with it, and all others with that one.
        kill -KILL "$outer" 2>/dev/null || true
        wait "$outer" 2>/dev/null || true
    fi
    remove_group "$group"
    rm -rf "$work"
}
trap cleanup EXIT
trap 'exit 130' INT
trap 'exit 143' TERM

passed=0
failed=0
# check WHAT COMMAND...: counts whether the command succeeds, and shows what it says if not.
check() {
    local what=$1
    shift
    if "$@" >"$work/said" 2>&1; then
        echo "ok: $what"
        passed=$((passed + 1))
    else
        echo "FAILED: $what"
        tail -30 "$work/said" | sed 's/^/    /'
        failed=$((failed + 1))
    fi
}

# on COMMAND...: runs a command on the machine.
on() {
    enter "$machine" "$@"
}

# soon COMMAND...: succeeds as soon as the command does, within 30 s.
soon() {
    for _ in $(seq 150); do
        if "$@"; then
            return
        fi
        sleep 0.2
    done
    on journalctl --no-pager --lines 30
    return 1
}

# property SERVICE NAME: what systemd knows of a service.
property() {
    on systemctl show --property "$2" --value "$1"
}

is_up() {
    machine=$(pgrep --parent "$outer") && on test -f /evenkeel.deb || return
    case $(on systemctl is-system-running) in
        running | degraded) return ;;
        *) return 1 ;;
    esac
}

boot() {
    cp -a "$debian" "$work/root"
    cp "$package" "$work/root/evenkeel.deb"
    start_machine "$work/root" "$group" "$work/console"
    for _ in $(seq 300); do
        if is_up 2>/dev/null; then
            return
        fi
        kill -0 "$outer" 2>/dev/null || break
        sleep 0.2
    done
    cat "$work/console"
    not_run "systemd does not start in namespaces here"
}

# A cluster of one node, as `evenkeel dev` makes it, with its files where the services look for them.
make_cluster() {
    # shellcheck disable=SC2016 # for the shell of the machine
    on bash -euc '
        cluster=/var/lib/evenkeel/cluster
        setpriv --reuid=evenkeel --regid=evenkeel --init-groups \
            evenkeel dev --nodes 1 --metadata-servers 1 --port 8000 --data $cluster >/tmp/dev 2>&1 &
        until grep -q ^ready: /tmp/dev; do
            kill -0 $! || { cat /tmp/dev; exit 1; }
            sleep 0.1
        done
        kill $!
        wait $!
        sed "s#\"\.\./certs#\"$cluster/certs#; s#^data = \"data\"#data = \"$cluster/node-1/data\"#" \
            $cluster/node-1/node.toml >/etc/evenkeel/node.toml
        sed "s#\"certs#\"$cluster/certs#; s#\"users.key\"#\"$cluster/users.key\"#" \
            $cluster/router.toml >/etc/evenkeel/router.toml
        sed "s#\"certs#\"$cluster/certs#" $cluster/metadata-1.toml >/etc/evenkeel/metadata.toml
        {
            echo "canary = { endpoints = [\"http://127.0.0.1:8000\"] }"
            echo "[cluster]" && grep "^seeds = " $cluster/client.toml
            echo "[authentication]" && grep "^key_file = " $cluster/client.toml
            sed -n "/^\[tls\]/,\$p" $cluster/client.toml
        } | sed "s#\"certs#\"$cluster/certs#; s#\"users.key\"#\"$cluster/users.key\"#" >/etc/evenkeel/canary.toml'
}

answers() {
    on bash -c 'exec 3<>/dev/tcp/127.0.0.1/8000
        printf "GET / HTTP/1.1\r\nHost: it\r\nConnection: close\r\n\r\n" >&3
        grep healthy <&3' &&
        on evenkeel status --cluster /var/lib/evenkeel/cluster/client.toml
}

# call OPERATION BODY: prints the router's response.
call() {
    # shellcheck disable=SC2016 # for the shell of the machine
    on bash -c 'exec 3<>/dev/tcp/127.0.0.1/8000
        printf "%s\r\n" "POST / HTTP/1.1" "Host: localhost" "Connection: close" "Content-Length: ${#2}" \
            "Content-Type: application/x-amz-json-1.0" "X-Amz-Target: DynamoDB_20120810.$1" "" >&3
        printf %s "$2" >&3
        cat <&3' call "$@"
}

table_is_active() {
    [[ $(call DescribeTable '{"TableName":"ships"}') == *'"ACTIVE"'* ]]
}

creates_a_backup() {
    local response
    call CreateTable '{"TableName":"ships","BillingMode":"PAY_PER_REQUEST",
        "KeySchema":[{"AttributeName":"id","KeyType":"HASH"}],
        "AttributeDefinitions":[{"AttributeName":"id","AttributeType":"S"}]}'
    soon table_is_active || return
    response=$(call CreateBackup '{"TableName":"ships","BackupName":"first"}')
    echo "$response"
    [[ $response == *'"AVAILABLE"'* ]]
}

says_it_is_alive() {
    local before
    before=$(property "$1" WatchdogTimestampMonotonic)
    soon later "$1" "$before"
}

later() {
    [ "$(property "$1" WatchdogTimestampMonotonic)" -gt "$2" ]
}

has_status() {
    [ "$(property "$1" StatusText)" = "$2" ]
}

reloads() {
    local before
    before=$(property "$1" MainPID)
    on systemctl reload "$1" && sleep 1 && [ "$(property "$1" MainPID)" = "$before" ] && has_status "$1" ready
}

comes_back() {
    local before
    before=$(property "$1" MainPID)
    on systemctl kill --signal=KILL "$1" && soon has_another_process "$1" "$before"
}

has_another_process() {
    [ "$(property "$1" ActiveState)" = active ] && [ "$(property "$1" MainPID)" != "$2" ]
}

is_upgraded_while_it_runs() {
    local before
    before=$(property evenkeel-node MainPID)
    on dpkg --install /evenkeel.deb && [ "$(property evenkeel-node MainPID)" = "$before" ]
}

stops_in_order() {
    on systemctl stop "$1" && [ "$(property "$1" Result) $(property "$1" ExecMainStatus)" = "success 0" ]
}

is_removed_without_its_data() {
    on dpkg --purge evenkeel && on test ! -e /usr/bin/evenkeel &&
        on test -f /var/lib/evenkeel/cluster/client.toml && on test -f /etc/evenkeel/node.toml
}

names_its_commit() {
    local version
    # shellcheck disable=SC2016 # for dpkg-query
    version=$(on dpkg-query --show --showformat '${Version}' evenkeel)
    on evenkeel --version | grep -F "(${version##*.} "
}

container() {
    mkdir -p "$work/container"
    unshare --mount bash "$here/container.sh" "$debian" "$(dirname "$package")" "$work/container" "$@"
}

# A profile that denies io_uring, as Docker's default does.
write_default_profile() {
    python3 - "$root/tools/package/container/seccomp.json" >"$work/usual.json" <<'END'
import json, sys
profile = json.load(open(sys.argv[1]))
profile["syscalls"] = [rule for rule in profile["syscalls"] if "io_uring_setup" not in rule["names"]]
print(json.dumps(profile))
END
}

runs_a_node_if_configured() {
    mkdir --mode 755 "$work/configuration"
    ! CONFIGURATION=$work/configuration container "$work/usual.json" >"$work/node" 2>&1 &&
        grep /etc/evenkeel/node.toml "$work/node"
}

is_refused_without_io_uring() {
    if container "$work/usual.json" dev --demo --io-backend io_uring >"$work/refused" 2>&1; then
        echo "it runs all the same"
        return 1
    fi
    cat "$work/refused"
    grep -q io_uring "$work/refused"
}

# The registry is only unpacked, because installing it would start a service on all addresses.
publishes() {
    (cd "$work" && apt-get download docker-registry) &&
        dpkg-deb --extract "$work"/docker-registry_*.deb "$work/registry" &&
        PATH=$work/registry/usr/bin:$PATH python3 "$here/publishing.py"
}

services=(evenkeel-node evenkeel-metadata evenkeel-router evenkeel-canary)
boot
check "the package needs no other one" on dpkg --install /evenkeel.deb
check "the program names the commit of the package" names_its_commit
check "systemd finds no fault with the services" \
    on systemd-analyze verify --man=no "${services[@]/%/.service}"
check "bash completes commands" \
    on bash -c '. /usr/share/bash-completion/completions/evenkeel && complete -p evenkeel'
check "there are manual pages" on sh -c 'zcat /usr/share/man/man1/evenkeel-node.1.gz | grep "^.TH"'
check "the program runs as the user of the services" make_cluster
check "all services start, and say when they are ready" \
    on systemctl start "${services[@]}"
check "they answer" answers
check "they back a table up to a directory archive" creates_a_backup
for service in "${services[@]}"; do
    check "$service says how it is" soon has_status $service ready
    check "$service says that it is alive" says_it_is_alive $service
    check "$service reads its file again" reloads $service
    check "$service is started again after a crash" comes_back $service
done
check "an upgrade lets the services run" is_upgraded_while_it_runs
for service in evenkeel-canary evenkeel-router evenkeel-metadata evenkeel-node; do
    check "$service stops in order" stops_in_order $service
done
check "data and configuration outlive the package" is_removed_without_its_data
check "a cluster runs in a container" container "$root/tools/package/container/seccomp.json" dev --demo
write_default_profile
check "a cluster runs in a container without io_uring" container "$work/usual.json" dev --demo
check "requiring io_uring there fails with the reason" is_refused_without_io_uring
check "the default command is healthy and reachable from outside" \
    bash "$here/published.sh" "$debian" "$(dirname "$package")" "$work/container" "$work/usual.json"
check "with a mounted configuration the default command is a node" runs_a_node_if_configured
check "releases are merged and published, to registries on loopback" publishes

echo "$passed passed, $failed failed"
[ "$failed" = 0 ]
