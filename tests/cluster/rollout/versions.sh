#!/usr/bin/env bash
# Three versions for five machines in three zones, while ships of docs/operations.md sail. run.sh starts this beside them.
set -Eeuo pipefail
here=$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd)

# shellcheck source=SCRIPTDIR/../machines/machines.sh
. "$here/../machines/machines.sh"
machines=(db1 db2 db3 db4 db5)
mkdir "$WORK/operator"
cd "$WORK/operator"

# version NAME [SERVICE LINE]: makes NAME.deb, which is the package under test with another version and, if there is one,
# a line more for a service.
version() {
    local tree=$WORK/$1
    dpkg-deb --raw-extract "$PACKAGE" "$tree"
    sed -i "s/^Version: .*/&.$1/" "$tree/DEBIAN/control"
    [ $# = 1 ] || sed -i "/^\[Service\]/a $3" "$tree/usr/lib/systemd/system/$2.service"
    dpkg-deb --root-owner-group -Zgzip --build "$tree" "$1.deb" >/dev/null
    rm -r "$tree"
}

passed=0
failed=0
# check WHAT COMMAND...: counts whether the command succeeds, and shows what it says if not.
check() {
    local what=$1
    shift
    if "$@" >"$WORK/said" 2>&1; then
        echo "ok: $what"
        passed=$((passed + 1))
    else
        echo "FAILED: $what"
        tail -40 "$WORK/said" | sed 's/^/    /'
        failed=$((failed + 1))
    fi
}

# roll NEXT NOW: brings the cluster NEXT.deb while ships sail. `status` is then how it ended, and `sailed` how they did.
roll() {
    local ships
    await_copies
    # They ask as fast as they can, and all machines share the processors of this one.
    PYTHONPATH=$PWD/names nice "$PYTHON" sail.py "$1" >"$1.sailed" 2>&1 &
    ships=$!
    status=0
    evenkeel rollout "$1.deb" --rollback-to "$2.deb" --watch 30s --timeout 2m 2>&1 | tee "$1.log" || status=1
    sailed=0
    kill -INT "$ships" 2>/dev/null || true
    wait "$ships" || sailed=1
    cat "$1.sailed"
    evenkeel availability --since 1h || true
}

# all_run NAME: whether each machine has this version, and its services run.
all_run() {
    local host service version
    for host in "${machines[@]}"; do
        # shellcheck disable=SC2016 # for dpkg-query
        version=$(on "$host" dpkg-query --show --showformat '${Version}' evenkeel)
        echo "$host has $version"
        [ "${version##*.}" = "$1" ] || return
        for service in node router canary; do
            on "$host" systemctl is-active "evenkeel-$service" || return
        done
    done
}

# touched NAME MACHINE...: whether the rollout brought the version to these machines, in this order, and to no other.
touched() {
    local name=$1
    shift
    diff <(printf '%s\n' "$@") <(sed -n "s/^\([^ ,]*\), zone .*: $name\.deb$/\1/p" "$name.log")
}

# is_told NAME: whether the cluster keeps what the rollout may have cost.
is_told() {
    local told
    told=$(evenkeel availability --since 1h --output json)
    echo "$told"
    [[ $told = *"rollout of $1.deb"* ]]
}

version now
version good
# It never becomes ready.
version deaf evenkeel-node "Environment=EVENKEEL__CLUSTER__ID=$(printf 'f%.0s' {1..32})"
# It is ready, and turns nearly everybody away.
version narrow evenkeel-router Environment=EVENKEEL__HTTP__CONNECTIONS_MAX=1

PACKAGE=$PWD/now.deb make_cluster db1=a db2=b db3=c db4=a db5=b
evenkeel user create captain --allow all --output json >captain.json
evenkeel table create voyages --partition-key ship --sort-key leg:N
awk '/^cat > sail.py/ { inside = 1; next } /^END$/ { inside = 0 } inside' "$here/../../../docs/operations.md" >sail.py
# Name servers give the addresses of a name in any order, so that applications come to all routers. A file of hosts has one
# order, and a router that turns ships away would be the first one for all of them. Python reads this file before any program.
mkdir names
cat >names/sitecustomize.py <<'END'
import random
import socket

resolve = socket.getaddrinfo


def in_any_order(*name, **more):
    found = resolve(*name, **more)
    return random.sample(found, len(found))


socket.getaddrinfo = in_any_order
END

roll good now
check "a good version is brought to the end" [ "$status" = 0 ]
check "it goes zone by zone" touched good db1 db4 db2 db5 db3
check "all machines run it" all_run good
check "applications have seen nothing but retries" [ "$sailed" = 0 ]
check "the cluster knows of the rollout" is_told good

roll deaf good
check "a version that does not start is not brought to the end" [ "$status" = 1 ]
check "it stops at the first machine" touched deaf db1
check "all machines run the former version" all_run good
check "applications have seen nothing but retries" [ "$sailed" = 0 ]

roll narrow good
check "a version that turns applications away is not brought to the end" [ "$status" = 1 ]
check "it stops in the first zone" test -z "$(sed -n '/, zone [bc]: narrow/p' narrow.log)"
check "all machines run the former version" all_run good
check "applications have seen nothing but retries" [ "$sailed" = 0 ]
check "the cluster knows of the rollout" is_told narrow

check "the way back can be ended" evenkeel rollout --finish --yes
check "and ended again" evenkeel rollout --finish --yes

if [ "$failed" != 0 ]; then
    for name in "${machines[@]}"; do
        echo "-- the last words of $name"
        on "$name" journalctl --no-pager --lines 20 --unit 'evenkeel-*' || true
    done
fi
echo "$passed passed, $failed failed"
[ "$failed" = 0 ]
