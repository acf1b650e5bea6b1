//! `evenkeel dev --seed`: tables and items that exist before the API opens.
//!
//! All files are read and checked before the cluster starts, so a bad file leaves nothing behind. Items are not kept in
//! memory: [`load`] reads them again.

mod assembly;
mod definitions;
mod evaluate;
mod files;
mod formats;
mod load;
mod policies;
mod spelling;
mod template;
mod workbench;

pub use policies::PolicyOptions;

use crate::error::{CommandError, Context, SETUP, failure};
use assembly::Stacks;
use definitions::Definition;
use evenkeel_dynamodb::key::check_index_keys;
use evenkeel_local::LocalConfig;
use evenkeel_model::catalogue::TableRow;
use evenkeel_model::cold::{CollectByInsert, SortedMap};
use evenkeel_model::{Attributes, KeyAttribute, compact};
use evenkeel_transfer::convert::Change;
use evenkeel_transfer::input::Source;
use evenkeel_transfer::records::batch_tables;
use evenkeel_transfer::{Feed, Origin, READER_STACK_BYTES, Sink};
use files::{Folder, SeedFile};
use flate2::Crc;
use formats::{Options, unread_format};
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::ops::ControlFlow;
use std::path::{Path, PathBuf};
use std::sync::Arc;

#[derive(Default)]
pub struct Seed {
    tables: SortedMap<String, Table>,
    pub warnings: Vec<String>,
}

struct Table {
    definition: Definition,
    files: Vec<ItemFile>,
    /// Of the definition and the items. It shows a later start that the files have changed.
    checksum: u32,
}

struct ItemFile {
    source: Source,
    /// Whether it is input of `batch-write-item`, which may be for several tables.
    is_batch: bool,
    /// `None` for items in the table's definition.
    folder: Option<Folder>,
}

impl Table {
    fn feed(&self, row: &TableRow, last_wins: bool) -> Feed {
        let sources = self.files.iter().map(|file| file.source.clone()).collect();
        let shared_batches =
            (0..self.files.len()).filter(|index| self.files[*index].is_batch).collect_by_insert();
        Feed { sources, shared_batches, last_wins, ..Feed::new(row) }
    }

    /// `FILE:LINE`.
    fn place(&self, origin: Origin) -> String {
        format!("{}:{}", self.files[origin.source].source.name(), origin.line)
    }
}

/// The options of `dev` that concern a seed.
#[derive(Default)]
pub struct SeedOptions {
    pub last_wins: bool,
    /// The values of `--parameter`.
    pub parameters: BTreeMap<String, String>,
    /// The values of `--stack`.
    pub stacks: Vec<String>,
    pub region: String,
    /// Whether the cluster takes encryption settings.
    pub accepts_encryption: bool,
    pub policies: PolicyOptions,
}

/// Parses the value of `--parameter`.
pub fn parse_parameter(text: &str) -> Result<(String, String), &'static str> {
    let (name, value) =
        text.split_once('=').filter(|(name, _)| !name.is_empty()).ok_or("expected NAME=VALUE")?;
    Ok((name.to_owned(), value.to_owned()))
}

impl Seed {
    /// Reads the values of `--seed`, for a cluster in the directory `data`.
    ///
    /// # Errors
    /// The first bad file, with the line and the reason.
    pub fn read(arguments: &[PathBuf], data: &Path, options: &SeedOptions) -> Result<Seed, CommandError> {
        if arguments.is_empty() {
            return Ok(Seed::default());
        }
        std::thread::scope(|scope| {
            let read = || Seed::read_files(arguments, data, options).map_err(|error| error.to_string());
            let reader = std::thread::Builder::new().stack_size(READER_STACK_BYTES);
            let seed = reader.spawn_scoped(scope, read).context(SETUP)?.join();
            seed.expect("reading does not panic").context("--seed")
        })
    }

    /// The names that the tables of templates have got.
    pub fn notes(&self) -> impl Iterator<Item = &str> {
        self.tables.values().filter_map(|table| Some(table.definition.template.as_ref()?.note.as_str()))
    }

    /// Loads the seed during the cluster's startup. The routers open their ports afterwards, so no client or health check
    /// sees a part of it.
    pub fn load_before_routers(self, config: &mut LocalConfig) {
        let earlier = config.before_routers.clone();
        let cluster = config.clone();
        config.before_routers = Arc::new(move || earlier().and_then(|()| load::run(&self, &cluster)));
    }

    fn read_files(arguments: &[PathBuf], data: &Path, options: &SeedOptions) -> Result<Seed, CommandError> {
        let mut seed = Seed::default();
        let mut item_files = Vec::new();
        let mut stacks = Stacks::new(&options.stacks);
        let (files, doubts) = files::list(arguments, data, &mut stacks, &mut seed.warnings)?;
        let used_parameters = RefCell::default();
        for file in files {
            let of_file = Options {
                given_table: file.given_table.as_deref(),
                seed: options,
                used_parameters: &used_parameters,
            };
            match formats::read(&file.source, of_file, &mut seed.warnings)? {
                Some(definitions) => definitions.into_iter().try_for_each(|one| seed.define(one, &stacks))?,
                None => item_files.push(file),
            }
        }
        let used_parameters = used_parameters.into_inner();
        for name in options.parameters.keys().filter(|name| !used_parameters.contains(*name)) {
            seed.warnings.push(format!("--parameter {name}: no table depends on it"));
        }
        for doubt in doubts {
            doubt.check(|name| seed.item_file_names().contains_key(name))?;
        }
        for file in item_files {
            seed.assign(&file).map_err(|error| unread_format(&file.source).unwrap_or(error))?;
        }
        if seed.tables.is_empty() {
            return Err(failure!("{}", seed.warnings.join("; ")));
        }
        for table in seed.tables.values_mut() {
            table.checksum = check_items(table, options.last_wins, &mut seed.warnings)?;
        }
        Ok(seed)
    }

    fn define(&mut self, definition: Definition, stacks: &Stacks<'_>) -> Result<(), CommandError> {
        let name = definition.row.name.clone();
        if let Some(Table { definition: first, .. }) = self.tables.get(&name) {
            let are_templates = first.template.is_some() && definition.template.is_some();
            let advice = match &stacks.found[..] {
                // Stages deploy the same stack several times.
                _ if are_templates && first.settings() == definition.settings() => return Ok(()),
                _ if !are_templates => String::new(),
                [] => ", with other settings; remove one, or decide their conditions with --parameter"
                    .to_owned(),
                found => format!(", with other settings; choose a stack with --stack: {}", found.join(", ")),
            };
            return Err(failure!(
                "{}: table {name} is already defined at {}{advice}",
                definition.place,
                first.place
            ));
        }
        let embedded = |source: &Source| ItemFile { source: source.clone(), is_batch: false, folder: None };
        let files = definition.items.iter().map(embedded).collect();
        self.tables.insert(name, Table { definition, files, checksum: 0 });
        Ok(())
    }

    /// The names that item files may have, with their tables. A logical id stays the same in every stage.
    fn item_file_names(&self) -> SortedMap<&str, &str> {
        let mut names: SortedMap<&str, Option<&str>> = SortedMap::new();
        for (name, table) in &self.tables {
            if let Some(template) = &table.definition.template {
                names.entry(&template.logical_id).and_modify(|shared| *shared = None).or_insert(Some(name));
            }
        }
        names.extend(self.tables.keys().map(|name| (name.as_str(), Some(name.as_str()))));
        names.into_iter().filter_map(|(name, table)| Some((name, table?))).collect()
    }

    /// Adds an item file to the tables that it is for.
    fn assign(&mut self, file: &SeedFile) -> Result<(), CommandError> {
        let path = file.source.name();
        let mut names = file.source.text().and_then(batch_tables).context(&path)?;
        // `TABLE=PATH` loads a batch into a table of another name, as `import` does.
        let is_batch = !names.is_empty() && file.given_table.is_none();
        if !is_batch {
            let tables = self.item_file_names();
            let defined: Vec<&str> = tables.keys().copied().collect();
            let table = match file.table(&defined) {
                Err(_) if file.source.bytes() == Some(0) => Err("the file is empty".to_owned()),
                table => table,
            };
            let table = table.context(&path)?;
            names = [tables.get(table).copied().unwrap_or(table).to_owned()].into();
        }
        for name in names {
            let undefined = || failure!("{path}: its items are for table {name}, which no file defines");
            let table = self.tables.get_mut(&name).ok_or_else(undefined)?;
            let folder = file.folder(&name);
            let is_elsewhere = |other: &&ItemFile| {
                !other.is_batch && other.folder.as_ref().is_some_and(|other| other.conflicts_with(&folder))
            };
            if let Some(other) = table.files.iter().find(is_elsewhere).filter(|_| !is_batch) {
                return Err(failure!(
                    "{path}: table {name} also has items in another folder, in {}, so one of them may be a backup; \
                     move it away, or pass each folder as a --seed of its own",
                    other.source.name()
                ));
            }
            table.files.push(ItemFile { source: file.source.clone(), is_batch, folder: Some(folder) });
        }
        Ok(())
    }
}

/// Reads all items of a table, and returns its checksum.
fn check_items(table: &Table, last_wins: bool, warnings: &mut Vec<String>) -> Result<u32, CommandError> {
    let row = &table.definition.row;
    let mut checksum = Crc::new();
    checksum.update(&table.definition.settings());
    let feed = table.feed(row, last_wins);
    let mut check = ItemCheck {
        row,
        index_keys: &feed.index_keys,
        checksum,
        warnings,
        is_empty: true,
        doubt: None,
        fault: None,
    };
    // The sink stops only at a fault.
    let _ = feed.read(|_| (), &mut check)?;
    let ItemCheck { checksum, is_empty, doubt, fault, .. } = check;
    if let Some((origin, reason)) = fault {
        return Err(failure!("{}: {}", table.place(origin), with_advice(reason)));
    }
    if let Some((origin, text)) = doubt {
        warnings.push(format!("{}: {text}", table.place(origin)));
    }
    // The feed names an empty file among several.
    if is_empty && let [only @ Source::File(_)] = &feed.sources[..] {
        warnings.push(format!("{}: it holds no items", only.name()));
    }
    Ok(checksum.sum())
}

/// The readers' errors may recommend options that `dev` lacks.
fn with_advice(reason: String) -> String {
    if reason.contains(" --") && !reason.ends_with("--last-wins") {
        return format!("{reason} (only `evenkeel import` has such options; for --seed, change the file)");
    }
    reason
}

/// Checks the items of one table as the cluster would.
struct ItemCheck<'a> {
    row: &'a TableRow,
    index_keys: &'a [KeyAttribute],
    checksum: Crc,
    warnings: &'a mut Vec<String>,
    is_empty: bool,
    /// The first item that is valid but probably a mistake, and why.
    doubt: Option<(Origin, String)>,
    fault: Option<(Origin, String)>,
}

impl ItemCheck<'_> {
    fn check(&mut self, origin: Origin, Change { key, item, .. }: Change) -> Result<(), String> {
        self.is_empty = false;
        self.checksum.update(&key);
        let Some(item) = item else { return Ok(()) };
        let encoded = compact::encode(&item);
        check_index_keys(self.row, &encoded).map_err(|error| error.message)?;
        self.checksum.update(&encoded);
        if self.doubt.is_none() {
            self.doubt = self.misspelled_index_key(&item).map(|text| (origin, text));
        }
        Ok(())
    }

    fn misspelled_index_key(&self, item: &Attributes) -> Option<String> {
        let mut missing = self.index_keys.iter().map(|key| &key.name).filter(|key| item.get(key).is_none());
        missing.find_map(|key| {
            let found = &item.iter().find(|attribute| attribute.name.eq_ignore_ascii_case(key))?.name;
            Some(format!(
                "{found:?} differs in letter case from the index key {key:?}, so the item is not indexed"
            ))
        })
    }
}

impl Sink for ItemCheck<'_> {
    fn record(&mut self, origin: Origin, change: Result<Change, String>) -> ControlFlow<()> {
        let Err(reason) = change.and_then(|change| self.check(origin, change)) else {
            return ControlFlow::Continue(());
        };
        self.fault = Some((origin, reason));
        ControlFlow::Break(())
    }

    fn warning(&mut self, name: &str, text: &str) {
        self.warnings.push(format!("{name}: {text}"));
    }
}

#[cfg(test)]
mod format_tests;
#[cfg(test)]
mod tests;
