//! Cluster tests that keep every core busy or expect responses within seconds.
//!
//! `cargo xtask test` runs one of them at a time. Under `cargo test`, only tests of the same module overlap.

mod connection_limits;
mod cost;
mod crash;
mod failover;
mod limits;
mod region_loss;
mod rolling_restart;
mod scale;
mod tables;

use std::sync::{Arc, Weak};
use tokio::sync::{Mutex, MutexGuard};

type Round = MutexGuard<'static, ()>;

/// Waits until no test of another module runs, and keeps them out until the result is dropped.
async fn take_turn(module: &'static str) -> Arc<Round> {
    static MACHINE: Mutex<()> = Mutex::const_new(());
    static HOLDER: Mutex<(&str, Weak<Round>)> = Mutex::const_new(("", Weak::new()));
    let mut holder = HOLDER.lock().await;
    if let Some(turn) = holder.1.upgrade().filter(|_| holder.0 == module) {
        return turn;
    }
    let turn = Arc::new(MACHINE.lock().await);
    *holder = (module, Arc::downgrade(&turn));
    turn
}
