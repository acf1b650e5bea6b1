//! Replaces all machines repeatedly, because a lost race between a drain and an upload does not show every time.

use super::server;
use evenkeel_cluster_tests::data_directory;
use evenkeel_cluster_tests::replacement::replace_all_machines;

#[tokio::test]
async fn planned_replacements_leave_no_gap_in_a_directory_or_in_s3() {
    let options = format!("options = [\"endpoint=http://{}\", \"region=garage\"]", server());
    for round in 0..10 {
        let s3 = format!("url = \"s3://evenkeel/replacement-{round}\"\n{options}");
        let store = data_directory();
        for archive in [&format!("url = \"file://{}\"", store.path().display()), &s3] {
            println!("round {round}: {archive}");
            replace_all_machines(data_directory().path(), &archive.parse().unwrap()).await;
        }
    }
}
