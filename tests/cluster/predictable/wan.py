"""Links with a delay and a bandwidth between machines. A relay between TUN devices needs no netem in the kernel."""

import fcntl
import heapq
import multiprocessing
import os
import select
import socket
import struct
import time

from testbed import Testbed, ip

TUNSETIFF = 0x400454CA
IFF_TUN_NO_PI = 0x1001
MTU = 1500
# A link drops the packets that would queue for longer.
BUFFER_SECONDS = 0.1


def relay(devices: dict[bytes, int], bits_per_second: dict[bytes, float], delay: float) -> None:
    """Forwards IPv4 packets. Each direction of each pair has its own queue, at the rate of the slower machine."""
    in_flight: list[tuple[float, bytes]] = []
    idle_at: dict[bytes, float] = {}
    while True:
        timeout = max(0.0, in_flight[0][0] - time.monotonic()) if in_flight else None
        for device in select.select(devices.values(), [], [], timeout)[0]:
            packet, now = os.read(device, MTU), time.monotonic()
            source, target = packet[12:16], packet[16:20]
            begins = max(now, idle_at.get(source + target, 0))
            if source in devices and target in devices and begins < now + BUFFER_SECONDS:
                rate = min(bits_per_second[source], bits_per_second[target])
                idle_at[source + target] = begins + 8 * len(packet) / rate
                heapq.heappush(in_flight, (idle_at[source + target] + delay, packet))
        while in_flight and in_flight[0][0] <= time.monotonic():
            packet = heapq.heappop(in_flight)[1]
            os.write(devices[packet[16:20]], packet)


def connect(bed: Testbed, megabits: dict[str, float], round_trip_ms: float) -> None:
    """Routes the traffic among these machines through the relay, for the rest of the case."""
    devices, rates = {}, {}
    for host, rate in megabits.items():
        device, address = os.open("/dev/net/tun", os.O_RDWR), socket.inet_aton(bed.addresses[host])
        bed.stack.callback(os.close, device)
        fcntl.ioctl(device, TUNSETIFF, struct.pack("16sH22x", b"wan", IFF_TUN_NO_PI))
        ip(f"link set wan netns {host}")
        ip(f"-n {host} link set wan up mtu {MTU} txqueuelen 10000")
        for peer in megabits.keys() - {host}:
            ip(f"-n {host} route add {bed.addresses[peer]} dev wan src {bed.addresses[host]}")
        devices[address], rates[address] = device, rate * 1e6
    child = multiprocessing.get_context("fork").Process(target=relay, args=(devices, rates, round_trip_ms / 2000))
    child.start()
    bed.stack.callback(child.join)
    bed.stack.callback(child.kill)
