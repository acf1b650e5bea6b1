//! The systemd notifications of nodes and routers, received by a mock.

use evenkeel_cluster_tests::processes::ChildGuard;
use evenkeel_cluster_tests::{Dev, data_directory};
use std::os::linux::net::SocketAddrExt;
use std::os::unix::net::{SocketAddr, UnixDatagram};
use std::path::Path;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

/// Far more than the pause between two messages, or than a start takes.
const NOTIFY_TIMEOUT: Duration = Duration::from_secs(30);
/// One message per second.
const MESSAGES_MAX: usize = 60;

/// How many services were started: tests run side by side.
static SERVICES: AtomicU32 = AtomicU32::new(0);

/// A process started as by systemd, killed on drop.
struct Service {
    child: ChildGuard,
    socket: UnixDatagram,
}

impl Service {
    fn start(command: &str, file: &Path) -> Service {
        let number = SERVICES.fetch_add(1, Ordering::Relaxed);
        let name = format!("evenkeel-service-{}-{number}", std::process::id());
        let address = SocketAddr::from_abstract_name(&name).expect("the name is short");
        let socket = UnixDatagram::bind_addr(&address).expect("the name is unique");
        socket.set_read_timeout(Some(NOTIFY_TIMEOUT)).expect("it is a socket");
        Service {
            child: ChildGuard::server(command, file, &[("NOTIFY_SOCKET", &format!("@{name}"))]),
            socket,
        }
    }

    fn wait_for(&self, expected: &str) {
        let mut received = Vec::new();
        while received.len() < MESSAGES_MAX {
            let mut message = [0; 1024];
            let Ok(bytes) = self.socket.recv(&mut message) else { break };
            let message = String::from_utf8_lossy(&message[..bytes]).into_owned();
            if message.lines().any(|line| line == expected) {
                return;
            }
            received.push(message);
        }
        panic!("it did not say {expected}, but {received:?}");
    }
}

#[test]
fn nodes_and_routers_notify_ready_alive_and_stopping() {
    let directory = data_directory();
    let made = Dev::start_with(directory.path(), &["--nodes", "1"]).stop();
    assert!(made.status.success(), "{made:?}");
    let node = Service::start("node", &directory.path().join("node-1/node.toml"));
    node.wait_for("READY=1");
    let router = Service::start("router", &directory.path().join("router.toml"));
    router.wait_for("READY=1");
    for mut service in [router, node] {
        service.wait_for("STATUS=ready");
        service.wait_for("WATCHDOG=1");
        service.child.signal("TERM");
        service.wait_for("STOPPING=1");
        assert!(service.child.until_exit().success());
    }
}

#[test]
fn a_router_waiting_for_the_cluster_stops_on_request() {
    let directory = data_directory();
    let made = Dev::start_with(directory.path(), &["--nodes", "1"]).stop();
    assert!(made.status.success(), "{made:?}");
    let mut router = Service::start("router", &directory.path().join("router.toml"));
    router.wait_for("STATUS=starting; waiting until the cluster is reachable");
    router.child.signal("TERM");
    assert!(router.child.until_exit().success(), "nothing has failed");
}
