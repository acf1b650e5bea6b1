#!/usr/bin/env bash
# Runs the image's default command and health check, and calls the API from outside the container's network namespace, as
# a published port does. A mounted seed must be loaded by then.
#
#   published.sh DEBIAN PACKAGES DIRECTORY PROFILE
#
# The arguments are those of container.sh. The script enters namespaces of its own, so the port is never exposed.
set -Eeuo pipefail
if [ $$ != 1 ]; then
    exec unshare --mount --net --pid --fork --kill-child --mount-proc bash "$0" "$@"
fi
here=$(dirname "${BASH_SOURCE[0]}")
directory=$3
log=$directory/published.log
trap 'echo "failed: $BASH_COMMAND"; cat "$log"' ERR

runtime() {
    crun --root "$directory/crun" --cgroup-manager=disabled "$@"
}

is_healthy() {
    runtime exec --process "$directory/bundle/health.json" evenkeel
}

install --directory --mode 755 "$directory/seed"
install --mode 644 /dev/stdin "$directory/seed/tables.json" <<'END'
{"TableName": "seeded", "BillingMode": "PAY_PER_REQUEST",
 "AttributeDefinitions": [{"AttributeName": "id", "AttributeType": "S"}],
 "KeySchema": [{"AttributeName": "id", "KeyType": "HASH"}]}
END
SEED=$directory/seed bash "$here/container.sh" "$@" >"$log" 2>&1 &
container=$!
until is_healthy 2>/dev/null; do
    kill -0 "$container"
    [ "$SECONDS" -lt 120 ]
    sleep 0.5
done

pid=$(cat "$directory/pid")
[ "$(stat --format %u "/proc/$pid")" != 0 ]
ip link add host type veth peer name eth0 netns "$pid"
ip address add 192.0.2.1/24 dev host
ip link set host up
nsenter --target "$pid" --net sh -c 'ip address add 192.0.2.2/24 dev eth0 && ip link set eth0 up'
curl --fail --silent --show-error --noproxy '*' --max-time 60 --data '{}' http://192.0.2.2:8000 \
    --header 'X-Amz-Target: DynamoDB_20120810.ListTables' --header 'Content-Type: application/x-amz-json-1.0' |
    grep --fixed-strings '"TableNames":["seeded"]'
[ "$(grep --count io_uring "$log")" = 1 ]
grep 'not a loopback address' "$log"

kill -STOP "$pid"
if is_healthy; then
    echo "the health check passes while the server is frozen"
    exit 1
fi
kill -CONT "$pid"
kill -TERM "$pid"
wait "$container"
