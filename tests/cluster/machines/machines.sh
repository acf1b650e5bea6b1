# The machines that run.sh makes, for the scripts that it runs beside them. WORK is their directory: the disk of each is a
# directory in it.
# shellcheck shell=bash

# shellcheck source=SCRIPTDIR/../packages/common.sh
. "$(dirname "${BASH_SOURCE[0]}")/../packages/common.sh"

# The range for tests of networks (RFC 2544). The scripts have the last address.
net=198.18.0

# on MACHINE COMMAND...: runs a command on a machine.
on() {
    local name=$1
    shift
    enter "$(cat "$WORK/$name.process")" "$@"
}

# make_machines DEBIAN GROUP MACHINE...: copies DEBIAN for each machine, and starts them in a control group. Where an
# application asks for db.example.com, it gets the addresses of all of them but `desk`.
make_machines() {
    local debian=$1 group=$2 name number=0
    shift 2
    ip link set lo up
    ip link add hub type bridge
    ip address add "$net.254/24" dev hub
    ip link set hub up
    echo "127.0.0.1 localhost" >"$WORK/hosts"
    for name in "$@"; do
        number=$((number + 1))
        echo "$net.$number $name" >>"$WORK/hosts"
        [ "$name" = desk ] || echo "$net.$number db.example.com" >>"$WORK/hosts"
    done
    # A name may lead to several addresses, as with a name server.
    echo "multi on" >"$WORK/host.conf"
    mount --bind "$WORK/hosts" /etc/hosts
    [ ! -f /etc/host.conf ] || mount --bind "$WORK/host.conf" /etc/host.conf
    number=0
    for name in "$@"; do
        number=$((number + 1))
        furnish "$debian" "$name"
        boot "$group" "$name" "$number"
    done
    for name in "$@"; do
        await "$name"
    done
}

# What a machine has before anybody has heard of Evenkeel.
furnish() {
    local debian=$1 name=$2 disk=$WORK/$2 role
    cp -a "$debian" "$disk"
    echo "$name" >"$disk/etc/hostname"
    # Debian's installer gives a machine's own name this address, which means another machine everywhere else.
    sed "s/^[^ ]* $name\$/127.0.1.1 $name/" "$WORK/hosts" >"$disk/etc/hosts"
    cp "$WORK/host.conf" "$disk/etc/host.conf"
    # All machines share the processors of this one.
    for role in node metadata; do
        mkdir -p "$disk/etc/systemd/system/evenkeel-$role.service.d"
        printf '[Service]\nEnvironment=EVENKEEL__%s__PIN=false\n' "${role^^}" \
            >"$disk/etc/systemd/system/evenkeel-$role.service.d/shared.conf"
    done
}

# Starts a machine, and connects it to the others.
boot() {
    local group=$1 name=$2 number=$3 outer process
    start_machine "$WORK/$name" "$group/$name" "$WORK/$name.console"
    until process=$(pgrep --parent "$outer"); do
        kill -0 "$outer" 2>/dev/null || not_run "$name does not start: $(cat "$WORK/$name.console")"
        sleep 0.1
    done
    echo "$process" >"$WORK/$name.process"
    ip link add "port-$name" type veth peer name eth0 netns "$process"
    ip link set "port-$name" master hub up
    local inside=(nsenter --target "$process" --net ip)
    "${inside[@]}" link set lo up
    "${inside[@]}" address add "$net.$number/24" dev eth0
    "${inside[@]}" link set eth0 up
}

# Waits until a machine has started its services.
await() {
    for _ in $(seq 300); do
        case $(on "$1" systemctl is-system-running 2>/dev/null) in
            running | degraded) return ;;
        esac
        sleep 0.2
    done
    cat "$WORK/$1.console"
    not_run "systemd does not start on $1"
}

# Waits until all nodes of the cluster are up, and everything has three copies. Nodes begin to share their copies evenly when
# they have been up for some minutes.
await_copies() {
    local said
    for _ in $(seq 300); do
        said=$(evenkeel status 2>&1) || true
        if [[ $said = *partition?(s)" with three copies"* && ! $said =~ joining|suspect|down ]]; then
            return
        fi
        sleep 1
    done
    not_run "the cluster does not become whole: $said"
}

# make_cluster MACHINE=ZONE...: makes a cluster of these machines, with a router and a canary on each. Its files are in
# ./evenkeel-cluster, and commands find it.
make_cluster() {
    local hosts=("${@%%=*}") host role job jobs
    evenkeel init "$@" --http-name db.example.com --cores-per-node 1 >/dev/null
    ln -sT evenkeel-cluster/operator evenkeel-data
    # No test needs ssh to run a command on a machine.
    sed -i "s|^reach = .*|reach = [\"bash\", \"$(dirname "$(realpath "${BASH_SOURCE[0]}")")/enter.sh\", \"{host}\"]|" \
        evenkeel-cluster/machines.toml
    for host in "${hosts[@]}"; do
        cp "$PACKAGE" "$WORK/$host/evenkeel.deb"
        on "$host" apt-get install --yes -qq /evenkeel.deb >/dev/null
        cp evenkeel-cluster/"$host"/* "$WORK/$host/etc/evenkeel/"
        on "$host" sh -c 'chown root:evenkeel /etc/evenkeel/* && chmod 640 /etc/evenkeel/*'
        on "$host" chgrp evenkeel-router /etc/evenkeel/users.key
    done
    for role in node router canary; do
        # The nodes of a new cluster wait for each other.
        jobs=()
        for host in "${hosts[@]}"; do
            on "$host" systemctl enable --now --quiet "evenkeel-$role" &
            jobs+=($!)
        done
        for job in "${jobs[@]}"; do
            wait "$job"
        done
    done
    for host in "${hosts[@]}"; do
        sed -i 's/^form = true/form = false/' evenkeel-cluster/"$host"/node.toml "$WORK/$host/etc/evenkeel/node.toml"
    done
    await_copies
}
