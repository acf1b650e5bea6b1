//! Tests of blocking clients in forked processes. They are isolated, because a child inherits other tests' locks.

#![expect(unsafe_code, reason = "the standard library cannot fork")]

use crate::blocking::cluster;
use crate::{is_isolated, item, key};
use evenkeel_client::blocking::{Client, FailoverClient};
use evenkeel_client::{ClientConfig, CreateTable, Error, KeyType};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::mpsc::{self, TryRecvError};
use std::thread;

/// Gives a child its copy of `value`, waits for its success, and returns the parent's copy.
fn in_child<T>(value: T, run: impl FnOnce(T)) -> T {
    // SAFETY: the child never returns, and the allocator has fork handlers.
    let child = unsafe { libc::fork() };
    if child == 0 {
        // SAFETY: no preconditions. It ends a child that hangs.
        unsafe { libc::alarm(60) };
        let result = catch_unwind(AssertUnwindSafe(|| run(value)));
        // SAFETY: no preconditions.
        unsafe { libc::_exit(result.is_err().into()) };
    }
    let mut status = -1;
    // SAFETY: `status` is valid for the call.
    unsafe { libc::waitpid(child, &mut status, 0) };
    assert_eq!(status, 0);
    value
}

fn with_table(config: ClientConfig) -> Client {
    let client = Client::connect(config).unwrap();
    let table = CreateTable::with_keys("plain", ("pk", KeyType::S), None);
    client.wait(client.create_table_if_missing(table)).unwrap();
    client
}

#[test]
fn inherited_handles_work_in_children_and_grandchildren_of_a_busy_parent() {
    if !is_isolated() {
        return;
    }
    let (config, _end) = cluster();
    let client = with_table(config);
    let items = client.items("plain");
    let add = || drop(client.wait(items.update("a").add("v", 1)).unwrap());
    thread::scope(|scope| {
        let (_running, stopped) = mpsc::channel::<()>();
        let client = &client;
        let items = &items;
        let (started, has_started) = mpsc::channel();
        scope.spawn(move || {
            started.send(()).unwrap();
            while stopped.try_recv() == Err(TryRecvError::Empty) {
                client.wait(items.get("a")).unwrap();
            }
        });
        has_started.recv().unwrap();
        for _ in 0..5 {
            in_child((), |()| {
                add();
                in_child((), |()| thread::scope(|scope| drop([scope.spawn(add), scope.spawn(add)])));
                client.wait(client.finish());
            });
            add();
        }
    });
    assert_eq!(client.wait(client.get("plain", key("a"))), Ok(Some(item("a", 20))));
    assert_eq!(client.statistics().connections_lost, 0);
}

#[test]
fn a_child_may_drop_a_client_and_does_not_reopen_a_closed_one() {
    if !is_isolated() {
        return;
    }
    let (config, _end) = cluster();
    let client = in_child(with_table(config), drop);
    client.wait(client.put("plain", item("a", 1))).unwrap();
    assert_eq!(client.statistics().connections_lost, 0);
    client.wait(client.finish());
    in_child(client, |client| assert_eq!(client.wait(client.get("plain", key("a"))), Err(Error::Closed)));
}

#[test]
fn a_child_fails_over() {
    if !is_isolated() {
        return;
    }
    let (us, _us_end) = cluster();
    let (eu, _eu_end) = cluster();
    let direct = with_table(eu.clone());
    let client = FailoverClient::connect(vec![("us".to_owned(), us), ("eu".to_owned(), eu)]).unwrap();
    let add = |client: FailoverClient| {
        client.wait(client.write(|region| region.items("plain").update("a").add("v", 1))).unwrap();
    };
    add(in_child(in_child(client, drop), add));
    assert_eq!(direct.wait(direct.get("plain", key("a"))), Ok(Some(item("a", 2))));
}
