//! `evenkeel bench budget` on a cluster that it starts itself.

use evenkeel_cluster_tests::{binary, data_directory};

#[test]
fn a_budget_names_every_depth_of_puts_and_of_gets() {
    let directory = data_directory();
    let budget = ["bench", "budget", "--rate", "200", "--duration", "300ms", "--data"];
    let output = binary::command(&budget).arg(directory.path()).output().expect("the binary starts");
    assert!(output.status.success(), "{output:?}");
    let logged = String::from_utf8(output.stdout).expect("text");
    let lines = |begin: &str| logged.lines().filter(|line| line.starts_with(begin)).count();
    for depth in ["disk:", "log:", "core: an echo ", "native client ", "HTTP "] {
        assert_eq!(lines(depth), 2, "{depth}\n{logged}");
    }
    assert_eq!(lines("core: a double echo,"), 1, "only gets ask two cores\n{logged}");
    // Server CPU time is not measured below the native client.
    assert_eq!(lines("native client, "), 3, "{logged}");
}
