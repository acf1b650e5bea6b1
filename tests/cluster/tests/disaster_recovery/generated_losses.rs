//! `recover` and `export --data` over generated losses. Whatever differs from the [`Model`] must be in the plan.

use super::forms::{self, Page, PageForm};
use super::model::{Items, Model, PAIR, SHARDS, SUFFIX, TABLES, encoded_key, item, shard, stored_id};
use evenkeel_cluster_tests::binary::run;
use evenkeel_cluster_tests::cluster::node_file;
use evenkeel_cluster_tests::{Dev, Random, data_directory};
use evenkeel_model::hex::Hex;
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::process::Output;

/// The random losses of one run. `EVENKEEL_LONG=1` has many more.
const LOSSES: usize = 3;
const LOSSES_LONG: usize = 100;

/// What is left of the cluster.
#[derive(Debug)]
struct Loss<'a> {
    survivors: Vec<PathBuf>,
    erased: Vec<&'a Page>,
    /// Whether `recover` loads a new cluster, with the archive. Otherwise the tables are exported.
    has_archive: bool,
}

/// A table as it came back, and what the command said about it.
struct Recovered {
    table: &'static str,
    items: Items,
    /// The JSON result, with `losses` and `lost_items`.
    result: Value,
    /// Standard error, whose list of transactions may be cut short.
    printed: String,
}

impl<'a> Loss<'a> {
    /// `shards` are nodes and their shards.
    fn of(data: &Path, shards: &[(u32, u32)]) -> Loss<'a> {
        let survivors = shards.iter().map(|&(node, index)| shard(data, node, index)).collect();
        Loss { survivors, erased: Vec::new(), has_archive: false }
    }

    fn draw(data: &Path, pages: &'a [Page], random: &mut Random) -> Loss<'a> {
        let mut shards = BTreeSet::from([(1 + random.below(3) as u32, 0)]);
        for _ in 0..1 + random.below(4) {
            shards.insert((1 + random.below(3) as u32, random.below(SHARDS.into()) as u32));
        }
        let mut loss = Loss::of(data, &Vec::from_iter(shards));
        let once_in = 4 << random.below(5);
        loss.erased = pages.iter().filter(|page| loss.has(page) && random.below(once_in) == 0).collect();
        loss
    }

    fn has(&self, page: &Page) -> bool {
        self.survivors.iter().any(|shard| page.file.starts_with(shard))
    }

    async fn run(&self, data: &Path, arguments: &[&str]) -> Output {
        let mut sources =
            Vec::from_iter(self.survivors.iter().map(|shard| format!("--data={}", shard.display())));
        sources.push(format!("--root-key={}", data.join("root.key").display()));
        let sources = sources.iter().map(String::as_str);
        run(&Vec::from_iter(arguments.iter().copied().chain(["--output=json"]).chain(sources))).await
    }

    /// The result and standard error of a command. It gets `--accept-loss` only if it fails without.
    async fn run_accepting(&self, data: &Path, arguments: &[&str]) -> (Value, String) {
        let mut output = self.run(data, arguments).await;
        let needs_consent = !output.status.success();
        if needs_consent {
            assert!(String::from_utf8_lossy(&output.stderr).contains("--accept-loss"), "{output:?}");
            output = self.run(data, &[arguments, &["--accept-loss"]].concat()).await;
        }
        assert!(output.status.success(), "{output:?}");
        let result: Value = serde_json::from_slice(&output.stdout).expect("it is JSON");
        assert_eq!(needs_consent, result["losses"] != json!([]), "{result}");
        (result, String::from_utf8(output.stderr).expect("text"))
    }

    /// The plan and the exported tables; `None` if the plan says that the catalogue is lost.
    async fn export(&self, data: &Path) -> Option<(Value, Vec<Recovered>)> {
        let output = self.run(data, &["recover"]).await;
        if String::from_utf8_lossy(&output.stderr).contains("LOST: catalogue") {
            return None;
        }
        assert!(output.status.success(), "{output:?}");
        let file = data.join("exported.json");
        let mut tables = Vec::new();
        for table in TABLES {
            let arguments = ["export", "--table", table, file.to_str().expect("UTF-8")];
            let (result, printed) = self.run_accepting(data, &arguments).await;
            let lines = std::fs::read_to_string(&file).expect("the export has succeeded");
            let items = lines.lines().map(|line| line.parse::<Value>().expect("JSON")["Item"].take());
            tables.push(Recovered { table, items: versions(items), result, printed });
        }
        Some((serde_json::from_slice(&output.stdout).expect("it is JSON"), tables))
    }

    /// The plan and the tables of a new cluster.
    async fn recover(&self, data: &Path) -> (Value, Vec<Recovered>) {
        let new = data_directory();
        let dev = Dev::start_with(new.path(), &["--nodes", "1", "--encrypt"]);
        let config = format!("--config={}", node_file(data, 1).display());
        let target = format!("--target-config={}", node_file(new.path(), 1).display());
        let into = format!("--into={}", new.path().display());
        let arguments = ["recover", &config, &target, &into, "--yes", "--without-users"];
        let (plan, printed) = self.run_accepting(data, &arguments).await;
        let mut tables = Vec::new();
        for table in TABLES {
            let scan = json!({ "TableName": table, "ConsistentRead": true });
            let items = versions(dev.http().await.pages("Scan", scan).await.0.into_iter());
            let printed = format!("{printed}{}", plan["transactions"]);
            tables.push(Recovered { table, items, result: plan.clone(), printed });
        }
        (plan, tables)
    }
}

/// Checks that each item is one that was written, and comes once.
fn versions(found: impl Iterator<Item = Value>) -> Items {
    let mut items = Items::new();
    for one in found {
        let id = one["id"]["S"].as_str().expect("a key");
        let version = one["version"]["N"].as_str().expect("a version").parse().expect("a number");
        assert_eq!(one, item(id, version));
        assert_eq!(items.insert(id.trim_end_matches(SUFFIX).to_owned(), version), None, "{id}");
    }
    items
}

fn strings(list: &Value) -> impl Iterator<Item = &str> {
    list.as_array().expect("a list").iter().map(|text| text.as_str().expect("text"))
}

impl Recovered {
    /// The plan's entry for the key range of an item.
    fn range<'a>(&self, model: &Model, plan: &'a Value, id: &str) -> &'a Value {
        let mut tables = plan["tables"].as_array().expect("a list").iter();
        &tables.find(|table| table["name"] == self.table).expect("it is planned")["ranges"]
            [model.range_of(self.table, id)]
    }

    /// Whether the command has reported the loss of an item: of its partition, or of a page that may hold it.
    fn is_lost(&self, model: &Model, plan: &Value, id: &str) -> bool {
        let key = Hex(&encoded_key(self.table, id)).to_string();
        let covers = |loss: &str| {
            let Some((_, keys)) = loss.split_once("it may hold ") else { return false };
            match Vec::from_iter(keys.split(' '))[..] {
                ["keys", "from", "anywhere", ..] => true,
                ["encoded", "keys", "before", upper] => *key < *upper,
                ["encoded", "keys", "from", lower, "on"] => *lower <= *key,
                ["encoded", "keys", "from", lower, "to", upper] => (lower..upper).contains(&&*key),
                _ => panic!("{loss}"),
            }
        };
        let range = self.range(model, plan, id);
        let start = format!("table {}: a page of partition {} ", self.table, range["partition"]);
        range["source"].is_null()
            || strings(&self.result["losses"]).any(|loss| loss.starts_with(&start) && covers(loss))
    }

    /// Checks that each item has the version that its source must have, or is missing and reported.
    fn check_items(&self, model: &Model, plan: &Value) {
        let all = [&model.lagging, &model.archived, &model.last];
        let is_trimmed =
            strings(&plan["notes"]).any(|note| note.starts_with(&format!("table {}:", self.table)));
        let written = all.iter().flat_map(|state| state.items.keys().chain(&state.pairs));
        for id in BTreeSet::from_iter(written.chain(self.items.keys())) {
            let range = self.range(model, plan, id);
            let states = match range["source"].as_str() {
                Some("node 3") => &all[..1],
                Some("archive") if is_trimmed => &all[..],
                Some("archive") => &all[1..],
                Some(_) => &all[2..],
                None => {
                    assert!(range["loss"].is_string(), "{range}");
                    &[]
                }
            };
            let found = self.items.get(id);
            let is_expected = if id.starts_with(PAIR) {
                // A trimmed archive may end before any transaction.
                found.is_some()
                    || states.len() == all.len()
                    || states.iter().any(|state| !state.pairs.contains(id))
            } else {
                states.iter().any(|state| state.items.get(id) == found)
            };
            assert!(
                is_expected || found.is_none() && self.is_lost(model, plan, id),
                "{}({id}) is {found:?} in {range}: {}",
                self.table,
                self.printed
            );
        }
    }

    /// Checks that each transaction whose half is missing here is listed. Returns how many those are.
    fn check_transactions(&self, other: &Recovered, model: &Model, plan: &Value) -> usize {
        let has_lost_prepared = strings(&plan["losses"]).any(|loss| loss.starts_with("open transactions"));
        let halves = other.items.keys().filter(|id| id.starts_with(PAIR) && !self.items.contains_key(*id));
        let mut count = 0;
        for id in halves.filter(|id| !has_lost_prepared && !self.is_lost(model, plan, id)) {
            let name = format!("{}({:?}, 0)", other.table, stored_id(other.table, id));
            let mut transactions = plan["transactions"].as_array().expect("a list").iter();
            let listed = transactions.find(|one| strings(&one["items"]).any(|item| item == name));
            let listed =
                listed.unwrap_or_else(|| panic!("{} lacks {id}, which the plan omits: {plan}", self.table));
            assert!(listed["outcome"] == "incomplete" || listed["outcome"] == "unverified", "{listed}");
            assert!(
                self.printed.contains(listed["id"].as_str().expect("text")),
                "{listed}: {}",
                self.printed
            );
            count += 1;
        }
        count
    }
}

#[tokio::test]
async fn whatever_differs_from_the_model_is_in_the_plan() {
    let directory = data_directory();
    let data = directory.path();
    let mut random = Random::from_environment();
    let model = Model::write(data, &mut random).await;
    let shards = (1..=3).flat_map(|node| (0..SHARDS).map(move |index| shard(data, node, index)));
    let pages = Vec::from_iter(shards.flat_map(|shard| forms::pages(&shard)));
    forms::assert_all_in_play(&pages);

    // Half of the partitions are behind; or leaves are lost, and only an older source is left for them.
    let mut losses =
        vec![Loss::of(data, &[(1, 0), (3, 0), (3, 1)]), Loss::of(data, &[(1, 1), (3, 0), (3, 1)])];
    let node_1 = Loss::of(data, &[(1, 0), (1, 1)]);
    let leaves = pages.iter().filter(|page| page.form == PageForm::Leaf && node_1.has(page));
    losses.push(Loss {
        erased: leaves.step_by(3).collect(),
        ..Loss::of(data, &[(1, 0), (1, 1), (3, 0), (3, 1)])
    });
    let count = if std::env::var_os("EVENKEEL_LONG").is_some() { LOSSES_LONG } else { LOSSES };
    losses.extend(
        (0..count).map(|index| Loss { has_archive: index % 3 == 0, ..Loss::draw(data, &pages, &mut random) }),
    );

    let mut halves = 0;
    for loss in losses {
        println!("{:?}, {} pages erased, archive: {}", loss.survivors, loss.erased.len(), loss.has_archive);
        let blocks = Vec::from_iter(loss.erased.iter().map(|page| page.erase()));
        let outcome = if loss.has_archive { Some(loss.recover(data).await) } else { loss.export(data).await };
        if let Some((plan, tables)) = outcome {
            for (table, other) in tables.iter().zip(tables.iter().rev()) {
                table.check_items(&model, &plan);
                halves += table.check_transactions(other, &model, &plan);
            }
        }
        for (page, block) in loss.erased.iter().zip(blocks) {
            page.replace(&block);
        }
    }
    assert!(halves > 0, "no loss has divided a transaction");
}
