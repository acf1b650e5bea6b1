//! Opening a node's drives after additions, losses and operator mistakes.

use super::*;
use evenkeel_keys::RootKey;
use std::collections::BTreeMap;

/// A machine whose drives are directories with one-letter names.
struct Machine(tempfile::TempDir);

fn wanted(paths: &[PathBuf], shard_count: usize) -> Desired<'_> {
    Desired { paths, shard_count, owner: "node 1".to_owned(), root: None }
}

fn open(wanted: &Desired<'_>) -> Result<Store, StoreError> {
    super::open(wanted).map(|(store, _)| store)
}

fn content(path: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    let children = fs::read_dir(path).into_iter().flatten().flat_map(|entry| content(&entry.unwrap().path()));
    children.chain([(path.to_owned(), fs::read(path).unwrap_or_default())]).collect()
}

impl Machine {
    fn new(drives: &str, shards: usize) -> Machine {
        let machine = Machine(tempfile::tempdir().unwrap());
        machine.start(drives, shards);
        machine
    }

    fn path(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }

    fn paths(&self, drives: &str) -> Vec<PathBuf> {
        drives.chars().map(|name| self.path(&name.to_string())).collect()
    }

    fn write(&self, name: &str, text: &str) {
        fs::create_dir_all(self.path(name).parent().unwrap()).unwrap();
        fs::write(self.path(name), text).unwrap();
    }

    fn rename(&self, from: &str, to: &str) {
        fs::rename(self.path(from), self.path(to)).unwrap();
    }

    /// Returns each shard's drive and epoch, with `+` if it starts empty. Then writes to all shards.
    fn start(&self, drives: &str, shards: usize) -> String {
        let paths = self.paths(drives);
        let store = open(&wanted(&paths, shards)).unwrap();
        assert!(!Plan::new(&wanted(&paths, shards)).unwrap().has_work());
        let describe = |(number, shard): (usize, &ShardStore)| {
            assert_eq!(shard.sharing_count, shards as u64, "all are on one file system");
            let file =
                shard.directory.strip_prefix(self.0.path()).unwrap().join("wal/0").display().to_string();
            let identity = format!("{} {number} {}", store.id, shard.epoch);
            let found = fs::read_to_string(self.path(&file)).ok();
            assert!(found.as_ref().is_none_or(|found| *found == identity));
            self.write(&file, &identity);
            format!("{}{}{}", &file[..1], shard.epoch, if found.is_some() { "" } else { "+" })
        };
        store.shards.iter().enumerate().map(describe).collect::<Vec<_>>().join(" ")
    }

    #[track_caller]
    fn rejects(&self, drives: &str, shards: usize, reason: &str) {
        let before = content(self.0.path());
        let error = open(&wanted(&self.paths(drives), shards)).unwrap_err().to_string();
        assert!(error.contains(reason), "{error}");
        assert_eq!(content(self.0.path()), before);
    }
}

#[test]
fn only_a_node_that_started_empty_has_a_rebuild_and_keeps_it_across_restarts() {
    let machine = Machine::new("ab", 2);
    let is_rebuilding = |drives| {
        machine.start(drives, 2);
        unfinished_rebuild(&machine.paths(drives), false).is_some()
    };
    assert!(is_rebuilding("ab"));
    machine.rename("a", "lost");
    assert!(is_rebuilding("b"), "any drive remembers it");
    fs::remove_file(machine.path("b/rebuilding")).unwrap();
    assert!(!is_rebuilding("bc"), "a new drive does not make a node empty");
}

#[test]
fn drives_are_recognised_in_any_order_and_at_any_path() {
    let machine = Machine::new("abc", 4);
    assert_eq!(machine.start("cba", 4), "a0 b0 c0 a0");
    machine.rename("a", "d");
    machine.rename("b", "a");
    assert_eq!(machine.start("acd", 4), "d0 a0 c0 d0");
}

#[test]
fn lost_shards_return_in_a_new_epoch_once_the_operator_gives_their_drive_up() {
    let machine = Machine::new("abc", 4);
    machine.rejects("bc", 4, "a still holds shards [0, 3]");
    machine.rename("a", "x");
    machine.rejects("abc", 4, "If the drive is not mounted, mount it");
    machine.rejects("zbc", 4, "with shards [0, 3], is missing");
    machine.write("a", "not a directory");
    machine.rejects("abc", 4, "If this drive has failed, remove it");
    assert_eq!(machine.start("bc", 4), "b1+ b0 c0 c1+");
    machine.rejects("xbc", 4, "x is out of date");
    machine.rename("b", "y");
    machine.write("b/replaced", "");
    assert_eq!(machine.start("bc", 4), "b2+ b1+ c0 c1");
    machine.rename("b/shard-0001", "lost");
    machine.rejects("bc", 4, "b lacks the directory shard-0001");
    machine.write("b/replaced", "");
    assert_eq!(machine.start("bc", 4), "b2 b2+ c0 c1");
}

#[test]
fn a_marker_gives_up_only_the_drive_that_was_at_its_path() {
    let machine = Machine::new("abc", 4);
    machine.rename("a", "x");
    machine.write("a/replaced", "");
    machine.rename("b", "y");
    machine.rejects("abc", 4, "with shards [1], is missing");
    machine.rename("y", "b");
    assert_eq!(machine.start("abcd", 4), "a1+ b0 c0 d1+");
}

#[test]
fn a_new_drive_is_never_alone_in_recording_a_move() {
    let machine = Machine::new("a", 2);
    create_dir(&machine.path("b")).unwrap();
    let plan = Plan::new(&wanted(&machine.paths("ba"), 2)).unwrap();
    plan.commit(&plan.current).unwrap();
    plan.create_shards().unwrap();
    machine.rename("a", "x");
    machine.write("a", "not a directory");
    plan.commit(&plan.next).unwrap_err();
    assert_eq!(Label::read(&machine.path("b")).unwrap().unwrap().layout, plan.current);
}

#[test]
fn omitted_drives_are_named_unless_they_are_unused() {
    let machine = Machine::new("abcd", 3);
    let expected = format!("node 1 also had shards [1] in {}", machine.path("b").display());
    assert_eq!(omitted_drives(&machine.paths("ac")), BTreeSet::from([expected]));
    machine.rename("b", "x");
    assert!(omitted_drives(&machine.paths("axc")).is_empty());
}

#[test]
fn nodes_grow_but_do_not_shrink() {
    let machine = Machine::new("a", 2);
    assert_eq!(machine.start("a", 3), "a0 a0 a1+");
    assert_eq!(machine.start("ab", 6), "a0 a0 a1 b1+ b1+ b1+");
    assert_eq!(machine.start("abc", 6), "a0 a0 c1 b1 b1 c1");
    machine.rejects("abc", 5, "the node holds 6 shards, but had 5");
    assert_eq!(Machine::new("a", 1).start("ba", 1), "a0");
}

#[test]
fn foreign_duplicate_and_busy_drives_are_rejected() {
    let machine = Machine::new("ab", 2);
    open(&Desired { owner: "node 2".to_owned(), ..wanted(&machine.paths("f"), 2) }).unwrap();
    machine.rejects("af", 2, "f belongs to node 2, but this is node 1");
    machine.start("g", 2);
    machine.rejects("abg", 2, "belong to different nodes");
    copy(&machine.path("a"), &machine.path("c")).unwrap();
    machine.rejects("abc", 2, "or one is a copy");
    machine.write("a/shard-0000/LOCK", "");
    let _running = lock(&machine.path("a/shard-0000/LOCK")).unwrap();
    machine.rejects("ab", 3, "is in use by another process");
    machine.rename("c/shard-0000", "b/shard-0000");
    machine.rejects("ab", 2, "b/shard-0000 does not belong on this drive");
}

#[test]
fn an_earlier_label_is_kept_until_the_layout_changes_and_a_later_one_is_rejected() {
    let machine = Machine(tempfile::tempdir().unwrap());
    machine.write("a/shard-0000/wal/0", "7 0 0");
    machine.rejects("a", 1, "contains shards but no store.toml");
    machine.write("a/store.toml", "store = \"x\"");
    machine.rejects("a", 1, "store must be hexadecimal digits");
    machine.write("a/store.toml", "store = \"7\"\nformat = 2\ncolour = \"red\"");
    machine.rejects("a", 1, "was written by a later version of Evenkeel, in format 2");
    machine.write("a/store.toml", "store = \"7\"");
    assert_eq!(machine.start("a", 1), "a0");
    assert_eq!(fs::read_to_string(machine.path("a/store.toml")).unwrap(), "store = \"7\"");
    assert_eq!(machine.start("ba", 2), "a0 b1+");
}

#[test]
fn a_change_that_is_interrupted_at_any_step_is_completed_by_the_next_start() {
    let cases = [
        ("xyz", 3, false, "x0+ y0+ z0+"),
        ("cabd", 4, false, "a0 b0 d0 c0"),
        ("abcd", 6, false, "a0 b0 a0 b0 c1+ d1+"),
        ("bc", 4, true, "c1+ b0 c1+ b0"),
    ];
    for (drives, shards, loses_drive, expected) in cases {
        for steps in 0..=2 * drives.len() + 1 {
            let machine = Machine::new("ab", 4);
            if loses_drive {
                machine.rename("a", "lost");
                machine.write("c/replaced", "");
            }
            let plan = Plan::new(&wanted(&machine.paths(drives), shards)).unwrap();
            let labels = |layout| plan.drives.iter().map(move |drive| Some((drive, Layout::clone(layout))));
            for step in labels(&plan.current).chain([None]).chain(labels(&plan.next)).take(steps) {
                let Some((drive, layout)) = step else {
                    plan.create_shards().unwrap();
                    continue;
                };
                create_dir(&drive.path).unwrap();
                Label { store: plan.store, drive: drive.id, layout }.write(&drive.path).unwrap();
            }
            // If the marker outlives the commit, the shards that are still empty skip an epoch.
            let skips = loses_drive && steps > drives.len() + 1;
            let expected = if skips { "c2+ b0 c2+ b0" } else { expected };
            assert_eq!(machine.start(drives, shards), expected, "{drives} after {steps} steps");
        }
    }
}

#[test]
fn the_keyring_survives_the_loss_of_a_drive_and_a_key_error_changes_nothing() {
    let machine = Machine::new("p", 2);
    for name in ["right", "wrong"] {
        drop(RootKey::create_file(&machine.path(name)).unwrap());
    }
    let start = |drives: &str, key: Option<&str>| {
        let paths = machine.paths(drives);
        let root = key.map(|name| RootKey::file(machine.path(name)));
        let (_, keyring) = super::open(&Desired { root, ..wanted(&paths, 2) })?;
        Ok::<_, StoreError>(*keyring.unwrap().keys().next().unwrap().1)
    };
    let is_rejected = |drives, key, reason| {
        let before = content(machine.0.path());
        let error = start(drives, key).unwrap_err().to_string();
        assert!(error.contains(reason) && before == content(machine.0.path()), "{error}");
    };
    is_rejected("a", Some("absent"), "cannot read the root key file");
    let key = start("a", Some("right")).unwrap();
    is_rejected("ab", Some("wrong"), "wrong root key");
    is_rejected("ab", None, "no root key is given");
    is_rejected("pb", Some("right"), "cannot be encrypted in place");
    assert_eq!(start("ab", Some("right")).unwrap(), key);
    machine.rename("a", "failed");
    assert_eq!(start("b", Some("right")).unwrap(), key);
    for copy in ["b/keyring-a", "b/keyring-b"] {
        machine.rename(copy, "lost");
    }
    is_rejected("b", Some("right"), "its keyring is missing");
}
