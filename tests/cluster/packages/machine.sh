#!/usr/bin/env bash
# Becomes a machine: systemd as the first process of the namespaces that run.sh has made for it.
#
#   machine.sh ROOT
#
# ROOT is the machine's root directory, and nothing outside of it can be seen from there.
set -Eeuo pipefail
cd "$1"

# Only what is mounted can become a root.
mount --bind . .
cd "$PWD"
mount -t proc proc proc
# These settings belong to no namespace, so systemd-sysctl would change the host's.
for path in proc/sys/{fs,kernel,vm}; do mount --bind -o ro "$path" "$path"; done
mount -t sysfs sysfs sys
mount -t cgroup2 cgroup2 sys/fs/cgroup
mount -t tmpfs -o mode=755 tmpfs run
mount -t tmpfs -o mode=755 tmpfs dev
for device in null zero full random urandom tty; do
    : >"dev/$device"
    mount --bind "/dev/$device" "dev/$device"
done
# Services with devices of their own get these from here.
mkdir dev/pts dev/shm
mount -t devpts -o newinstance,ptmxmode=666,mode=620 devpts dev/pts
mount -t tmpfs tmpfs dev/shm
ln -s pts/ptmx dev/ptmx
ln -s /proc/self/fd dev/fd
mkdir -p outside
pivot_root . outside
cd /
umount --lazy /outside
exec env -i container=evenkeel PATH=/usr/sbin:/usr/bin:/sbin:/bin \
    /usr/lib/systemd/systemd --unit=multi-user.target </dev/null
