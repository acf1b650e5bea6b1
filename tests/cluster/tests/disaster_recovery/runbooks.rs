//! Executes the commands of docs/disaster-recovery.md, one disaster after the other, on the machines of `machines.sh`.

use evenkeel_archive::Watermarks;
use evenkeel_cluster_tests::cluster::read_toml;
use evenkeel_cluster_tests::http::now_s;
use evenkeel_cluster_tests::{binary, block_until, data_directory};
use evenkeel_objects::Store;
use serde_json::json;
use std::collections::BTreeSet;
use std::fs;
use std::os::unix::fs::symlink;
use std::path::Path;
use std::process::{Command, Output};
use tempfile::TempDir;

fn page() -> String {
    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/disaster-recovery.md");
    fs::read_to_string(path).expect("the page exists")
}

/// The operator's working directory, with the machines db1 to db9 below it.
struct Site {
    directory: TempDir,
    /// The items written so far, as `evenkeel export` prints them.
    items: BTreeSet<String>,
    blocks_run: usize,
}

impl Site {
    fn new() -> Site {
        let directory = data_directory();
        let bin = directory.path().join("bin");
        fs::create_dir(&bin).expect("the directory is new");
        let machines = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/disaster_recovery/machines.sh");
        for name in ["ssh", "scp", "systemctl"] {
            symlink(&machines, bin.join(name)).expect("the directory is new");
        }
        symlink(binary::evenkeel(), bin.join("evenkeel")).expect("the directory is new");
        Site { directory, items: BTreeSet::new(), blocks_run: 0 }
    }

    /// Runs a script, and answers its prompts with yes. The addresses are unique to this process.
    fn try_run(&self, script: &str) -> Output {
        let (root, [.., high, low]) = (self.directory.path().display(), std::process::id().to_be_bytes());
        let with_address =
            |script: String, n| script.replace(&format!("db{n}"), &format!("127.{high}.{low}.1{n}"));
        let script =
            (1..=9).fold(script.to_owned(), with_address).replace("/mnt/archive", &format!("{root}/archive"));
        Command::new("sh")
            .args(["-c", "echo yes | timeout 300 sh -exc \"$0\"", &script])
            .current_dir(&self.directory)
            .env("PATH", format!("{root}/bin:{}", std::env::var("PATH").expect("it is set")))
            .env("MACHINES", format!("{root}/machines"))
            .output()
            .expect("there is a shell")
    }

    fn run(&self, script: &str) -> String {
        let output = self.try_run(script);
        let [out, error] = [&output.stdout, &output.stderr].map(|bytes| String::from_utf8_lossy(bytes));
        assert!(output.status.success(), "{}\n{out}\n{error}", output.status);
        out.into_owned()
    }

    fn follow(&mut self, heading: &str) {
        let page = page();
        let section = page.split("\n## ").find(|section| section.starts_with(heading)).expect(heading);
        for block in section.split("```sh\n").skip(1) {
            self.run(block.split_once("```").expect("the block ends").0);
            self.blocks_run += 1;
        }
    }

    fn kill(&self, hosts: &str) -> Output {
        self.try_run(&format!("for host in {hosts}; do ssh $host systemctl kill evenkeel-node; done"))
    }

    fn write_items(&mut self) {
        let item = |n: usize| json!({ "Item": { "ship": { "S": format!("ship {n}") } } }).to_string();
        let items: Vec<String> = (self.items.len()..).take(50).map(item).collect();
        fs::write(self.directory.path().join("items.json"), items.join("\n")).expect("the directory exists");
        self.run("evenkeel import --table voyages items.json");
        self.items.extend(items);
    }

    /// Waits until the archive alone can restore the present. Shards are no measure of that: one that has handed its
    /// partitions to others writes no more watermarks.
    fn until_archived(&self) {
        let root = self.directory.path();
        let description = read_toml(&root.join("evenkeel-cluster/cluster.toml"));
        let cluster = description["id"].as_str().and_then(|id| id.parse().ok()).expect("init wrote an id");
        let store = Store::directory(&root.join("archive")).expect("the directory exists");
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().expect("a runtime");
        // A restore point is rounded down to a whole second.
        let needed_ns = (now_s().unsigned_abs() + 1) * 1_000_000_000;
        block_until!(
            stored = runtime.block_on(Watermarks::read(&store, cluster)).expect("the archive is readable"),
            stored.as_ref().is_some_and(|all| all.partitions.values().all(|one| one.time.0 >= needed_ns))
        );
    }

    fn check(&self, table: &str) {
        let found = self.run(&format!("evenkeel export --table {table}"));
        assert_eq!(found.lines().map(str::to_owned).collect::<BTreeSet<_>>(), self.items);
        assert!(self.run("evenkeel user list").contains("captain"));
    }
}

impl Drop for Site {
    fn drop(&mut self) {
        self.kill("db1 db2 db3 db4 db5 db6 db7 db8 db9");
    }
}

#[test]
fn the_runbooks_keep_every_item() {
    let mut site = Site::new();
    site.run(
        "touch evenkeel.deb; mkdir archive
         evenkeel init db1=a db2=b db3=c > start.sh; sh -e start.sh
         ln -sT evenkeel-cluster/operator evenkeel-data
         evenkeel user create captain --allow all
         evenkeel table create voyages --partition-key ship",
    );
    site.write_items();
    site.kill("db3");
    site.run(
        r#"cp -r evenkeel-cluster/db3 lost
           sed 's/"client\./"router./' evenkeel-cluster/operator/client.toml > lost/client.toml
           evenkeel scan voyages --cluster lost"#,
    );
    site.follow("One machine is lost");
    site.check("voyages");
    let denied = site.try_run("evenkeel scan voyages --cluster lost");
    assert!(String::from_utf8_lossy(&denied.stderr).contains("is revoked"), "{denied:?}");
    site.run(
        "evenkeel certs renew --dir evenkeel-cluster | grep db4/router.pem
         for file in node router http; do cmp lost/$file.pem evenkeel-cluster/db3/$file.pem; done",
    );

    // With only two nodes left, db1 has every acknowledged write.
    site.kill("db4");
    site.run("until evenkeel scan voyages && evenkeel status | grep -E '4 (suspect|down)'; do sleep 1; done");
    site.write_items();
    site.kill("db2");
    site.follow("Two machines are lost");
    site.check("voyages");
    site.run("evenkeel table create voyages-copy --partition-key ship");
    site.follow("Export from a stopped node");
    site.check("voyages-copy");

    // The lost nodes return and form a majority. They still send to db1, but cannot affect the new cluster.
    site.run(
        r#"for host in db2 db4; do ssh $host systemctl start evenkeel-node & done; wait
           until evenkeel put voyages '{"ship": "ghost"}' --cluster evenkeel-old/operator; do sleep 1; done"#,
    );
    site.write_items();
    site.check("voyages");
    site.kill("db2 db4");

    site.until_archived();
    site.kill("db1 db5 db6");
    site.follow("All machines are lost");
    site.check("voyages");
    assert_eq!(site.blocks_run, page().matches("```sh\n").count());
}
