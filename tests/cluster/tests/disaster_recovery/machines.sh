#!/bin/sh
# Stands in for ssh, scp and systemctl, under those names. A machine is a loopback address and the directory
# $MACHINES/ADDRESS. Only its node runs: packages, routers and canaries are left to `cargo xtask long guide`.
set -eu

relocate() {
    sed -E "s#/(etc|var/lib)/evenkeel#$MACHINES/$HOST&#g"
}

enter() {
    export HOST="${1#root@}"
    mkdir -p "$MACHINES/$HOST/etc/evenkeel"
}

start_node() {
    if flock -n running true; then
        relocate < etc/evenkeel/node.toml | sed -E -e "s/127.0.0.1:9101/$HOST:0/" \
            -e 's/^#io_backend = .*/io_backend = "auto"/' \
            -e 's/^memory_bytes = .*/memory_bytes = 536870912/' \
            -e 's/^#pin = .*/pin = false/' -e '/^\[archive\]/a interval_seconds = 1' \
            -e 's/^#\[storage\]/[storage]\nwal_segment_bytes = 8388608/' > etc/evenkeel/local.toml
        : > node.log
        (
            flock 9
            evenkeel node --config "$PWD/etc/evenkeel/local.toml" >> node.log 2>&1 &
            echo $! > node.pid
        ) 9> running
    fi
    until grep -q '^ready' node.log; do
        if flock -n running true; then cat node.log >&2; exit 1; fi
        sleep 0.1
    done
}

stop_node() {
    flock -n running true || kill "-$1" "$(cat node.pid)"
    flock running true
}

case "${0##*/}" in
ssh)
    [ "$1" != -n ] || shift
    enter "$1"
    shift
    cd "$MACHINES/$HOST"
    case "$*" in
    apt-get* | chown* | 'evenkeel doctor'*) ;;
    *) exec sh -c "$(echo "$*" | relocate)" ;;
    esac
    ;;
scp)
    for target; do :; done
    enter "${target%%:*}"
    for file; do
        [ "$file" = -r ] || [ "$file" = "$target" ] || cp -R "$file" "$MACHINES/$HOST/${target#*:}"
    done
    ;;
systemctl)
    case "$*" in
    'enable --now evenkeel-node' | 'start evenkeel-node') start_node ;;
    'disable --now '*evenkeel-node) stop_node TERM ;;
    'kill evenkeel-node') stop_node KILL ;;
    *evenkeel-router | *evenkeel-canary) ;;
    *) echo "unexpected: systemctl $*" >&2; exit 1 ;;
    esac
    ;;
esac
