//! Ports that stay free until a child process binds them, and while it restarts.

use crate::cluster::{node_file, read_toml};
use evenkeel_local::launcher::free_ports;
use evenkeel_local::reserve_port;
use std::net::{Ipv4Addr, SocketAddr};
use std::ops::Range;
use std::path::Path;

/// Above the ports of `evenkeel dev` and the kernel's ephemeral ones, which any client may take at any time.
const PORTS: Range<u16> = 61_000..65_000;

/// Reserves a TCP and UDP port, and the one after it, against all other tests until this process exits.
pub fn free_port() -> u16 {
    free_ports(PORTS, 2).expect("there are free ports").start
}

pub fn free_address() -> SocketAddr {
    (Ipv4Addr::LOCALHOST, free_port()).into()
}

/// Keeps other clusters off the node ports of a directory that `evenkeel dev` has written and left.
pub fn reserve_node_ports(data: &Path) {
    for node in read_toml(&node_file(data, 1))["cluster"]["nodes"].as_array().expect("a list") {
        let number = |key: &str| node.get(key).and_then(toml::Value::as_integer).unwrap_or(1) as u16;
        for port in number("port")..number("port") + number("shards") {
            reserve_port(port);
        }
    }
}
