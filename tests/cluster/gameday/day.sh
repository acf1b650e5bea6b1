#!/usr/bin/env bash
# What canaries cost, and then the game day of plan.toml. run.sh starts this beside the machines; OUT is the directory for
# the report.
set -Eeuo pipefail
here=$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd)

# shellcheck source=SCRIPTDIR/../machines/machines.sh
. "$here/../machines/machines.sh"
machines=(db1 db2 db3 db4 db5)
minutes=${EVENKEEL_MINUTES:-60}
mkdir "$WORK/operator"
cd "$WORK/operator"

# own_disk MACHINE: gives its data a file system of their own. All others share the disk of the real machine.
own_disk() {
    local device
    truncate --size 4G "$WORK/$1.disk"
    mkfs.ext4 -q "$WORK/$1.disk"
    device=$(losetup --find --show "$WORK/$1.disk") || not_run "there is no free loop device"
    on "$1" mknod "$device" b "0x$(stat --format %t "$device")" "0x$(stat --format %T "$device")"
    on "$1" mkdir -p /var/lib/evenkeel
    on "$1" mount "$device" /var/lib/evenkeel
    on "$1" rmdir /var/lib/evenkeel/lost+found
    # It goes when the machine does.
    losetup --detach "$device"
}

# used: the processor time of all processes of the cluster so far, all their threads included, in ticks.
used() {
    local host process sum=0 fields
    for host in "${machines[@]}"; do
        for process in $(pgrep --exact evenkeel --ns "$(cat "$WORK/$host.process")" --nslist pid); do
            # Numbers begin behind the name.
            read -ra fields < <(sed 's/.*) //' "/proc/$process/stat")
            sum=$((sum + fields[11] + fields[12]))
        done
    done
    echo "$sum"
}

# idle: what the cluster uses while nobody asks, in per cent of a core, over a minute of an hour; and what the yardstick
# uses meanwhile, in nanoseconds.
idle() {
    local before threads
    # Those of its nodes, which never end.
    mapfile -t threads < <(grep -l '^node[0-9]' "/proc/$yardstick/task/"*/comm | sed 's/comm$/schedstat/')
    before="$(used) $(awk '{ sum += $1 } END { printf "%.0f", sum }' "${threads[@]}")"
    sleep "$minutes"
    awk -v before="$before" -v ticks="$(used)" -v a_second="$(getconf CLK_TCK)" -v seconds="$minutes" '
        { sum += $1 }
        END { split(before, was); printf "%.3f %.0f\n", 100 * (ticks - was[1]) / a_second / seconds, sum - was[2] }' \
        "${threads[@]}"
}

# canaries DEED: does something with the service of each.
canaries() {
    local host
    for host in "${machines[@]}"; do
        on "$host" systemctl "$1" evenkeel-canary
    done
}

passed=0
failed=0
# check WHAT COMMAND...: counts whether the command succeeds.
check() {
    local what=$1
    shift
    if "$@"; then
        echo "ok: $what"
        passed=$((passed + 1))
    else
        echo "FAILED: $what"
        failed=$((failed + 1))
    fi
}

# says TEXT, never_says TEXT: what stands in the report, or does not.
says() {
    grep -q -- "$1" "$OUT/said"
}
never_says() {
    ! says "$1"
}

own_disk db4
make_cluster db1=a db2=b db3=c db4=a db5=b
cat >commands.toml <<'END'
fill = 'mountpoint --quiet {data} && fallocate --length $(($(df --output=avail --block-size=1 {data} | tail -n 1) - 67108864)) {data}/gameday.fill'
END
# Where no control group slows down a disk, the node stands still in turns, as in the tests with random faults.
if ! on db4 grep -qw io /sys/fs/cgroup/cgroup.controllers; then
    cat >>commands.toml <<'END'
slow = '''touch /run/slow; setsid sh -c 'node=$(systemctl show --property MainPID --value evenkeel-node); while [ -e /run/slow ] && kill -STOP $node; do sleep 0.06; kill -CONT $node; sleep 0.06; done' </dev/null >/dev/null 2>&1 &'''
fast = 'rm -f /run/slow'
END
fi
sed -i '/^\[commands\]/r commands.toml' evenkeel-cluster/machines.toml

# What a wake-up costs changes from minute to minute, by more than the price of canaries. So another idle cluster runs beside
# this one, and what was used without canaries is scaled by what that one has used in both periods.
evenkeel dev --data "$WORK/yardstick" --port 0 >/dev/null 2>&1 &
yardstick=$!
# A new cluster has other things to do, too: it shares its copies evenly. So the median of five rounds counts.
for _ in 1 2 3 4 5; do
    canaries stop
    sleep 5
    without=$(idle)
    canaries start
    # Half a minute after its start a canary connects to the nodes, and reads what has happened in the last weeks.
    sleep 35
    echo "$without $(idle)" | awk '{ scaled = $1 * $4 / $2; printf "%.3f %.3f %s\n", $3 - scaled, scaled, $3 }' >>rounds
done
kill "$yardstick"
wait "$yardstick"
read -r price without with < <(sort --numeric-sort rounds | sed -n 3p)
echo "five canaries cost $price % of a core: idle, the cluster uses $without % without them, and $with % with them" |
    tee "$OUT/price"

awk -v minutes="$minutes" -v cluster="$(sed -n 's/^cluster = //p' evenkeel-data/client.toml)" '
    /^cluster = / { print "cluster = " cluster; next }
    /^minutes = / { print "minutes = " minutes; next }
    /^(at|lasts) = / { split($0, part, "\""); printf "%s\"%ds\"\n", part[1], part[2] * minutes; next }
    { print }' "$here/plan.toml" >plan.toml
evenkeel gameday plan.toml --dry-run
status=0
evenkeel gameday plan.toml --out "$OUT" 2>&1 | tee "$OUT/said" || status=1
evenkeel availability --since 2h || true

check "canaries cost less than 1 % of a core" awk -v price="$price" 'BEGIN { exit !(price < 1) }'
check "everything that was felt has its fault" never_says "| unexplained |"
check "every alarm fired that should have" never_says "| it should have fired |"
check "no other alarm fired" never_says "| unexpected |"
check "nothing was lost" says "^None\. The client history is linearizable"
check "the game day has passed" [ "$status" = 0 ]

if [ "$failed" != 0 ]; then
    for name in "${machines[@]}"; do
        echo "-- the last words of $name"
        on "$name" journalctl --no-pager --lines 20 --unit 'evenkeel-*' || true
    done
fi
echo "$passed passed, $failed failed"
[ "$failed" = 0 ]
