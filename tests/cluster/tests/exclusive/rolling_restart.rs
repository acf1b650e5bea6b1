//! A graceful rolling restart needs only SDK retries, and each request applies exactly once.

use evenkeel_cluster_tests::applications::{Applications, TABLE};
use evenkeel_cluster_tests::processes::{pid, signal, until_synced};
use evenkeel_cluster_tests::{Dev, data_directory, until};

const CLIENTS: usize = 6;
/// Acknowledged requests before a process is stopped, and again before the next one is.
const REQUESTS: u64 = 200;

#[tokio::test]
async fn a_rolling_restart_shows_applications_nothing_but_retries() {
    let _turn = crate::take_turn(module_path!()).await;
    let directory = data_directory();
    let data = directory.path();
    let dev = Dev::start_with(data, &["--processes"]);
    dev.http().await.create_table(TABLE, &[("client", "S")]).await;
    until_synced(&dev).await;
    let applications = Applications::start(dev.address(), &[0; CLIENTS]);
    for name in ["node-1", "node-2", "node-3", "router"] {
        applications.more(REQUESTS).await;
        let before = pid(data, name).expect("each process has its file");
        signal("TERM", before);
        until!(pid(data, name).is_some_and(|after| after != before));
        until_synced(&dev).await;
    }
    applications.more(REQUESTS).await;
    applications.stop(&mut dev.http().await).await;
    assert_eq!(dev.stop().status.code(), Some(0));
}
