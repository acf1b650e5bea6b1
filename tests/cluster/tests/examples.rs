//! Runs the client examples on `evenkeel dev` and checks them against the documentation.

use evenkeel_cluster_tests::{Dev, binary};
use std::path::Path;
use std::process::Command;

const QUICKSTART: &str = include_str!("../../../router/client/examples/quickstart.rs");
const PAGES: [&str; 3] = [
    include_str!("../../../router/client/README.md"),
    include_str!("../../../README.md"),
    include_str!("../../../docs/client.md"),
];

#[test]
fn the_examples_run_as_documented() {
    let examples = [
        ("quickstart", "Berth { port: \"Hull\", number: 1, ship: \"Aurora\" }\n"),
        (
            "conditional_update",
            "one ship has the berth, after 1 visit\nEvenkeel has it now, after 2 visits\n",
        ),
        (
            "query_stream",
            "Dogger 11:44 4.8 m\nDogger 11:17 4.9 m\nDogger 10:54 4.8 m\nDogger 10:27 4.9 m\nDogger 10:04 4.8 m\n",
        ),
    ];
    let dev = Dev::temporary(&[]);
    let run = |program: &Path| {
        let output = Command::new(program).arg(dev.client_file()).output();
        let output = output.expect("it was built just now");
        assert!(output.status.success(), "{}: {output:?}", program.display());
        String::from_utf8(output.stdout).expect("they print texts")
    };
    for (name, expected) in examples {
        let program = binary::example(name);
        // The second time, tables and items are there.
        assert_eq!([run(&program), run(&program)], [expected, expected], "{name}");
    }
    let printed = run(&binary::example("metrics"));
    for operation in ["get ", "update "] {
        let is_counted = |line: &str| line.starts_with(operation) && line.contains(" 500 ");
        assert!(printed.lines().any(is_counted), "{operation}: {printed}");
    }
}

#[test]
fn the_documentation_shows_the_quickstart_as_it_is() {
    // Ignore indentation.
    let lines = |text: &str| text.lines().map(|line| format!("{}\n", line.trim())).collect::<String>();
    for page in PAGES {
        let block = page.split("```rust\n").nth(1).and_then(|rest| rest.split("```").next());
        let shown = lines(block.expect("each page has an example in Rust"));
        assert!(lines(QUICKSTART).contains(&shown), "this is not in the quickstart:\n{shown}");
    }
}
