//! Read-only checks that decide how each table is migrated.

use super::arguments::{MigrateArguments, Setting};
use super::context::Context;
use super::protections::Protections;
use super::settings::{self, GLOBAL, LOCAL, Settings, VECTOR};
use super::state::{Record, State};
use super::table::Table;
use crate::api::{elements, enabled_stream, stream_label, text};
use crate::error::{Error, Result};
use crate::lease::token;
use crate::reader::RETENTION_MS;
use serde_json::Value;
use std::collections::BTreeSet;

/// How long after a cut-over the way back needs no copy. The remaining hour is for reading the stream.
const REVERSE_MS_MAX: u64 = RETENTION_MS - 3_600_000;
pub const COPY_AGAIN: &str = "add --overwrite to copy again and delete the target's extra items";

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Mode {
    Create,
    /// The target exists and is empty.
    Fill,
    Overwrite,
    Resume,
    /// The source was cut over from the target, and its stream has all writes since.
    Reverse,
    /// The table was cut over already.
    Done,
}

pub struct Plan {
    pub name: String,
    pub mode: Mode,
    pub settings: Settings,
    /// `None` once the table is cut over, since the target then has settings of its own.
    pub protections: Option<Protections>,
    /// The target's record when the plan was made.
    pub previous: Option<Record>,
    pub record: Record,
    /// Whether the source has been the target of a migration.
    pub source_was_target: bool,
    target_has_stream: bool,
}

/// Prints each table's plan, or fails with the problems of all tables.
pub(super) async fn check_all(context: &Context<'_>, names: &BTreeSet<String>) -> Result<Vec<Plan>> {
    let (mut plans, mut problems) = (Vec::new(), Vec::new());
    for name in names {
        match Plan::new(context, name).await {
            Err(Error::Precondition(problem)) => problems.push(format!("{name}: {problem}")),
            Err(error @ Error::NotCopied { .. }) => problems.push(error.to_string()),
            plan => plans.push(plan?),
        }
    }
    for plan in &plans {
        context.progress.print(&plan.describe(context.arguments).join("\n  "));
    }
    if problems.is_empty() { Ok(plans) } else { Err(Error::Precondition(problems.join("\n"))) }
}

/// Distinguishes a table from others of the same name, through any URL.
pub fn identity(table: &Value) -> String {
    format!("{}@{}", text(&table["TableId"]), table["CreationDateTime"])
}

/// Fails unless these are two tables with the same keys and compatible indexes.
pub fn check_pair(source: &Value, target: &Value) -> Result {
    if identity(source) == identity(target) {
        return reject("--from and --to lead to the same table");
    }
    settings::incompatibility(source, target)
        .map_or(Ok(()), |reason| reject(&format!("{reason}; delete the table there")))
}

/// Whether each table lists the other as a replica. Replayed writes would then return to the source.
fn are_replicas(source: &Value, target: &Value) -> bool {
    let [(here, account), (there, other_account)] = [source, target].map(|table| {
        let mut fields = text(&table["TableArn"]).split(':').skip(3);
        (fields.next(), fields.next())
    });
    let lists = |table: &Value, region: Option<&str>| {
        elements(&table["Replicas"]).iter().any(|replica| replica["RegionName"].as_str() == region)
    };
    account == other_account && here != there && lists(source, there) && lists(target, here)
}

fn reject<T>(problem: &str) -> Result<T> {
    Err(Error::Precondition(problem.to_owned()))
}

impl Plan {
    async fn new(context: &Context<'_>, name: &str) -> Result<Plan> {
        let settings = Settings::read(&context.source.api, name).await?;
        let (source, target) = (identity(&settings.table), context.target.api.describe(name).await?);
        let previous = Record::load(context.checkpoints(&context.target, name)).await?;
        let inbound = match Record::load(context.checkpoints(&context.source, name)).await {
            Err(error) if error.code() == "AccessDeniedException" => None,
            record => record?.filter(|record| record.target.as_ref() == Some(&source)),
        };
        let generation = previous.iter().chain(&inbound).map(|record| record.generation).max().unwrap_or(0);
        let mut plan = Plan {
            name: name.to_owned(),
            mode: Mode::Create,
            settings,
            protections: None,
            previous,
            record: Record {
                id: token(),
                generation: generation + 1,
                source,
                created: target.is_none(),
                ..Record::default()
            },
            source_was_target: inbound.is_some(),
            target_has_stream: target.as_ref().and_then(enabled_stream).is_some(),
        };
        if let Some(target) = &target {
            check_pair(&plan.settings.table, target)?;
            if are_replicas(&plan.settings.table, target) {
                return reject("--from and --to are replicas of each other; only --verify is possible");
            }
            plan.record.target = Some(identity(target));
            plan.mode = plan.choose_mode(context, inbound).await?;
        }
        if plan.mode != Mode::Done {
            plan.check(context).await?;
            let protections = Protections::read(context, &plan.settings.table).await?;
            protections.check(context, target.as_ref()).await?;
            plan.protections = Some(protections);
        }
        Ok(plan)
    }

    /// Decides what to do with an existing target table.
    async fn choose_mode(&mut self, context: &Context<'_>, inbound: Option<Record>) -> Result<Mode> {
        let Record { generation, source, target, .. } = self.record.clone();
        let is_latest = |record: &Record| record.generation + 1 == generation;
        let stream = enabled_stream(&self.settings.table).map(stream_label);
        let mut problem = "the target is not empty".to_owned();
        if let Some(previous) =
            self.previous.clone().filter(|record| record.source == source && is_latest(record))
        {
            self.record.created =
                previous.created && (previous.target.is_none() || previous.target == target);
            if previous.target == target {
                let directory = previous.directory(&context.arguments.state);
                problem = match State::load(&directory)? {
                    _ if previous.cut_over.is_some() => {
                        self.record = previous;
                        return Ok(Mode::Done);
                    }
                    None => format!("{problem}, and resuming needs {} (see --state)", directory.display()),
                    Some(State { gap: Some(gap), .. }) => format!("changes may be missing: {gap}"),
                    Some(state)
                        if stream == Some(stream_label(&state.stream))
                            || (state.closing && context.arguments.cutover.close_stream) =>
                    {
                        self.record = previous;
                        return Ok(Mode::Resume);
                    }
                    Some(State { closing: true, .. }) if !context.arguments.overwrite => {
                        return reject(&format!(
                            "an unfinished cut-over disabled the source's stream and any TTL; repeat it with \
                             --cutover --close-stream, or enable them again and {COPY_AGAIN}"
                        ));
                    }
                    Some(_) => "the source's stream was disabled or replaced".to_owned(),
                };
            }
        }
        let inbound = inbound.filter(|record| Some(&record.source) == target.as_ref() && is_latest(record));
        if Table::new(&context.target, &self.settings.table).is_empty().await? {
            return Ok(Mode::Fill);
        }
        if context.arguments.overwrite {
            return Ok(Mode::Overwrite);
        }
        if let Some(record) = inbound {
            let Some((time_ms, label)) = record.cut_over else {
                return reject(&format!(
                    "the target is not empty; finish the opposite migration with --cutover, or {COPY_AGAIN}"
                ));
            };
            if stream == Some(&label) && context.source.api.now_ms() < time_ms + REVERSE_MS_MAX {
                return Ok(Mode::Reverse);
            }
            return reject(&format!("the stream no longer reaches back to the cut-over; {COPY_AGAIN}"));
        }
        reject(&format!("{problem}; {COPY_AGAIN}"))
    }

    async fn check(&self, context: &Context<'_>) -> Result {
        if !self.view().starts_with("NEW_") {
            let view = self.view();
            return reject(&format!("the stream is {view}; replace it with NEW_IMAGE or NEW_AND_OLD_IMAGES"));
        }
        // On the way back, the cut-over may have been unable to disable it. The replay restores a renewed item.
        let is_exempt = self.mode == Mode::Create || self.source_was_target;
        if !is_exempt && settings::ttl(&context.target.api, &self.name).await?.is_some() {
            return reject("TTL on the target could delete live items; disable it until the cut-over");
        }
        if context.arguments.cutover.close_stream && !elements(&self.settings.table["Replicas"]).is_empty() {
            return reject("a global table's stream cannot be disabled; leave out --close-stream");
        }
        // Detects a missing read permission before anything is changed.
        Table::new(&context.source, &self.settings.table).is_empty().await.map(drop)
    }

    /// The view type of the source's stream, or of the one to enable.
    pub fn view(&self) -> &str {
        let table = &self.settings.table;
        enabled_stream(table).map_or("NEW_IMAGE", |_| text(&table["StreamSpecification"]["StreamViewType"]))
    }

    /// Those of a table that is not cut over yet.
    pub fn protections(&self) -> &Protections {
        self.protections.as_ref().expect("a table that is cut over gets no job")
    }

    /// The source's estimate.
    pub fn item_count(&self) -> u64 {
        self.settings.table["ItemCount"].as_u64().unwrap_or(0)
    }

    fn describe(&self, arguments: &MigrateArguments) -> Vec<String> {
        let (name, table) = (&self.name, &self.settings.table);
        let size = evenkeel_model::text::size::size(table["TableSizeBytes"].as_u64().unwrap_or(0));
        let copy = format!("copy about {} items ({size})", self.item_count());
        let mut lines = vec![match self.mode {
            Mode::Create => format!("{name}: create the table and {copy}"),
            Mode::Fill => format!("{name}: {copy} into the existing empty table"),
            Mode::Overwrite => format!("{name}: {copy} and delete all other items of the target"),
            Mode::Reverse => format!("{name}: move back by replaying the changes since the cut-over"),
            Mode::Resume => return vec![format!("{name}: resume")],
            Mode::Done => return vec![format!("{name}: already cut over; nothing is copied")],
        }];
        if enabled_stream(table).is_none() {
            lines.push(format!("enable a {} stream on the source", self.view()));
        }
        for (member, kind) in [(LOCAL, "local"), (GLOBAL, "global"), (VECTOR, "vector")] {
            lines.extend(
                elements(&table[member])
                    .iter()
                    .map(|index| format!("{kind} index {}", text(&index["IndexName"]))),
            );
        }
        lines.extend(self.protections.iter().flat_map(Protections::describe));
        let ttl = self.settings.ttl.iter().filter(|_| arguments.copies(Setting::Ttl));
        lines.extend(ttl.map(|attribute| format!("move TTL on {attribute} at the cut-over")));
        let omissions = arguments.left_out().chain(self.settings.omissions.iter().cloned());
        lines.extend(omissions.map(|what| format!("not copied: {what}")));
        if !elements(&table["Replicas"]).is_empty() {
            lines.push(
                "warning: before the cut-over, stop the writers in all regions and let replication finish"
                    .to_owned(),
            );
        }
        if self.target_has_stream {
            lines.push(
                "warning: consumers of the target's stream will see migrated writes; stop them".to_owned(),
            );
        }
        lines
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn replicas_are_distinguished_from_separate_global_tables() {
        let table = |place: &str, replica: &str| json!({"TableArn": format!("arn:aws:dynamodb:{place}:table/t"), "Replicas": [{"RegionName": replica}]});
        for (place, replica, expected) in
            [("eu:1", "us", true), ("eu:0", "us", false), ("us:1", "eu", false), ("eu:1", "ap", false)]
        {
            assert_eq!(
                are_replicas(&table("us:1", "eu"), &table(place, replica)),
                expected,
                "{place} {replica}"
            );
        }
    }
}
