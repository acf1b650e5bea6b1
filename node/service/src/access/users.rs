//! Checks an application's request against the permissions and policies of its user, under the name of the equivalent
//! DynamoDB action.

use super::decision::{Denial, Grant};
use super::directory::{KnownTable, Snapshot};
use crate::session::name_of_user;
use evenkeel_model::catalogue::Permission::{self, Manage, Read, Write};
use evenkeel_model::catalogue::features::LEDGER;
use evenkeel_model::catalogue::features::ledger::LedgerRow;
use evenkeel_model::catalogue::pairing::{LOCAL_REGION_SETTING, STRETCHED_SETTING};
use evenkeel_model::catalogue::streams::{RetiredStream, remnant_of, retired_prefix};
use evenkeel_model::catalogue::{
    PartitionRow, Permissions, SettingsChange, is_hidden, nodes_prefix, partitions_prefix, security_key,
    tables_prefix,
};
use evenkeel_model::compact::Item;
use evenkeel_model::item::ReturnContent;
use evenkeel_model::key::{decode_key, successor};
use evenkeel_model::system_rows::collection_of;
use evenkeel_model::{Generation, ItemView, KeyValue, PartitionId, TableId};
use evenkeel_policy::{HOME_SETTING, Resource};
use evenkeel_wire::kinds::{AuxiliaryKind, Class, CommandKind, ItemKind, StreamKind, TableKind};
use evenkeel_wire::message::{
    self as wire, ActionKind, ArchivedRange, ArchivedUpdateTable, ArchivedWriteOptions,
};
use evenkeel_wire::table_command::{TableAction, TableCommand};
use evenkeel_wire::{Frame, Kind, decode};

/// Finds the table of a local partition.
pub(super) type TableOf<'a> = &'a dyn Fn(PartitionId, Generation) -> Option<TableId>;
type Decision = Result<Grant, Denial>;

/// What a partition holds.
#[derive(Clone, Copy)]
enum Target<'a> {
    Catalogue,
    Ledger,
    Table(&'a KnownTable),
    /// A table's global index.
    Index(&'a str, &'a str),
}

/// An existing user.
pub(super) struct User<'a> {
    snapshot: &'a Snapshot,
    name: &'a str,
    permissions: &'a Permissions,
}

impl<'a> User<'a> {
    /// The user with this [id](crate::session::Session::user_id).
    pub(super) fn find(snapshot: &'a Snapshot, id: &'a str) -> Result<User<'a>, Denial> {
        let name = name_of_user(id);
        let permissions = snapshot.users.get(id).ok_or_else(|| {
            let reason = if snapshot.users.keys().any(|other| name_of_user(other) == name) {
                "was deleted; the present user of that name needs a new certificate from `evenkeel certs client`"
            } else {
                "does not exist; see `evenkeel user create`"
            };
            Denial::Permission { table: None, message: format!("access denied: the certificate's user {name:?} {reason}") }
        })?;
        Ok(User { snapshot, name, permissions })
    }

    /// Decides on a request.
    pub(super) fn check(&self, kind: Kind, frame: &Frame, table_of: TableOf<'_>) -> Decision {
        match kind.class().ok_or(Denial::Role)? {
            Class::Item(kind) => self.check_item(kind, frame, table_of),
            Class::Auxiliary(kind) => self.check_auxiliary(kind, frame, table_of),
            Class::Stream(kind) => self.check_stream(kind, frame, table_of),
            Class::Command(kind) => {
                self.check_table_command(kind, &TableCommand::decode(frame)?.ok_or(Denial::Role)?)
            }
            Class::Table(kind) => self.check_management(kind, frame),
            Class::Routing(_) | Class::Admin(_) | Class::Control(_) | Class::Cluster(_) => Err(Denial::Role),
        }
    }

    fn check_item(&self, kind: ItemKind, frame: &Frame, table_of: TableOf<'_>) -> Decision {
        macro_rules! target {
            ($request:expr) => {{
                let request = $request;
                self.target((&request.partition).into(), (&request.generation).into(), table_of)?
            }};
        }
        match kind {
            ItemKind::Get => {
                let get = decode::<wire::Get>(frame)?;
                match (target!(get), &*get.key) {
                    (Target::Catalogue, key) => self.describe(&table_in(key).ok_or_else(|| self.internal())?),
                    (Target::Ledger, _) => Ok(Grant::OwnRows),
                    (target, _) => self.on_table("GetItem", &[Read], target),
                }
            }
            ItemKind::Put => {
                let put = decode::<wire::Put>(frame)?;
                match target!(put) {
                    Target::Ledger => self.open_transaction(&put.item),
                    target => self.write("PutItem", target, &put.options),
                }
            }
            ItemKind::Delete => {
                let delete = decode::<wire::Delete>(frame)?;
                self.write("DeleteItem", target!(delete), &delete.options)
            }
            ItemKind::Update => {
                let update = decode::<wire::Update>(frame)?;
                self.write("UpdateItem", target!(update), &update.options)
            }
            ItemKind::Range => {
                let range = decode::<wire::Range>(frame)?;
                match target!(range) {
                    Target::Catalogue if is_listing(range, list_of) => Ok(Grant::Full),
                    Target::Index(table, index) => self.read_index(range, table, index),
                    target => self.on_table(range_action(range), &[Read], target),
                }
            }
            ItemKind::RangeOfIndex => {
                let request = decode::<wire::RangeOfIndex>(frame)?;
                let table = self.visible(target!(&request.range))?;
                let index = table.indexes.iter().find(|(id, _)| *id == request.index);
                self.read_index(&request.range, &table.name, &index.ok_or_else(|| self.internal())?.1)
            }
            ItemKind::SearchVectors => match target!(decode::<wire::SearchVectors>(frame)?) {
                Target::Index(table, index) => {
                    self.require("SearchVectors", &[Read], table, Resource::Index(table, index))
                }
                _ => Err(self.internal()),
            },
            ItemKind::GetTogether => {
                self.on_table("GetItem", &[Read], target!(decode::<wire::GetTogether>(frame)?))
            }
            ItemKind::Prepare => {
                let prepare = decode::<wire::Prepare>(frame)?;
                let target = target!(prepare);
                prepare.actions.iter().try_fold(Grant::Full, |_, action| {
                    self.on_table(
                        action_name((&action.kind).into()),
                        for_write(action.return_old_on_failure),
                        target,
                    )
                })
            }
            ItemKind::Finish => self.any_write(&self.visible(target!(decode::<wire::Finish>(frame)?))?.name),
        }
    }

    fn check_auxiliary(&self, kind: AuxiliaryKind, frame: &Frame, table_of: TableOf<'_>) -> Decision {
        match kind {
            // Only routers know the tokens of SDK calls.
            AuxiliaryKind::CancelWrite | AuxiliaryKind::FindWrite | AuxiliaryKind::FindTransaction => {
                Err(Denial::Role)
            }
            AuxiliaryKind::WeighCollection => {
                let request = decode::<wire::WeighCollection>(frame)?;
                let target =
                    self.target((&request.partition).into(), (&request.generation).into(), table_of)?;
                let table = &self.visible(target)?.name;
                self.any_write(table).or_else(|_| self.on_name("Query", &[Read], table))
            }
            AuxiliaryKind::PartitionStatistics => {
                let request = decode::<wire::PartitionStatistics>(frame)?;
                match self.target((&request.partition).into(), (&request.generation).into(), table_of)? {
                    Target::Index(table, _) => self.describe(table),
                    target => self.on_table("DescribeTable", &[], target),
                }
            }
            // The request inside a traced one is authorized by itself.
            AuxiliaryKind::Traced | AuxiliaryKind::KeepTrace => Ok(Grant::Full),
        }
    }

    fn check_management(&self, kind: TableKind, frame: &Frame) -> Decision {
        let manage = |action, table: &str| self.on_name(action, &[Manage], table);
        match kind {
            TableKind::DeleteTable => manage("DeleteTable", wire::DeleteTable::read(frame)?.0),
            TableKind::ChangeReplicas => self.change_replicas(decode::<wire::ChangeReplicas>(frame)?),
            TableKind::ChangeRecovery => match decode::<wire::ChangeRecovery>(frame)? {
                request if request.change.is_some() => manage("UpdateContinuousBackups", &request.table),
                request => self.on_name("DescribeContinuousBackups", &[], &request.table),
            },
            TableKind::CutTable => {
                self.on_name("CreateBackup", &[Read], &decode::<wire::CutTable>(frame)?.table)
            }
            TableKind::AskRestore => self.describe(&decode::<wire::AskRestore>(frame)?.table),
            TableKind::MakeLedger => Ok(Grant::Full),
            TableKind::ListSystemBackups => Err(Denial::Role),
        }
    }

    /// Policies, SSE keys and index settings do not get here: the rule of their kinds admits no user.
    fn check_table_command(&self, kind: CommandKind, command: &TableCommand<'_>) -> Decision {
        match command.action {
            _ if command.is_import() => Err(Denial::Role),
            TableAction::Create(table, _) => self.on_name("CreateTable", &[Manage], &table.name),
            TableAction::Restore(_) => Err(Denial::Role),
            TableAction::Update(change, features) => {
                let has_settings = kind == CommandKind::UpdateTableWith
                    || command.settings != SettingsChange::default()
                    || !command.billings.is_empty()
                    || !command.fields.is_empty()
                    || features.is_some_and(|full| full.index.is_some() || full.stream.is_some());
                self.update_table(change, has_settings, features.is_some_and(|full| full.expiry.is_some()))
            }
        }
    }

    /// Whether a catalogue row is listed for this user.
    pub(super) fn sees_row(&self, key: &[u8], row: &[u8]) -> bool {
        if !key.starts_with(&partitions_prefix()) {
            return key.starts_with(&nodes_prefix())
                || table_in(key).is_some_and(|table| self.describe(&table).is_ok())
                || scope_keys().any(|setting| setting == key);
        }
        let row = ItemView::parse(row)
            .ok()
            .and_then(|row| PartitionRow::from_attributes(&row.to_attributes()).ok());
        row.and_then(|row| self.snapshot.tables.get(&row.table))
            .is_some_and(|table| self.describe(&table.name).is_ok())
    }

    fn target(
        &self,
        id: PartitionId,
        generation: Generation,
        table_of: TableOf<'_>,
    ) -> Result<Target<'a>, Denial> {
        if id == PartitionId::CATALOGUE {
            return Ok(Target::Catalogue);
        }
        let table = self.table(id, generation, table_of)?;
        match table.name.split_once(':') {
            None => Ok(Target::Table(table)),
            Some(_) if &*table.name == LEDGER => Ok(Target::Ledger),
            // The caller has a route of a deleted table, and must look it up again.
            Some(_) if remnant_of(&table.name).is_some() => Err(Denial::Missing(id, generation)),
            Some(("", _)) => Err(self.internal()),
            Some((table, index)) => Ok(Target::Index(table, index)),
        }
    }

    fn table(
        &self,
        id: PartitionId,
        generation: Generation,
        table_of: TableOf<'_>,
    ) -> Result<&'a KnownTable, Denial> {
        if id == PartitionId::CATALOGUE {
            return Err(self.internal());
        }
        let table = table_of(id, generation).ok_or(Denial::Missing(id, generation))?;
        self.snapshot.tables.get(&table).map(|table| &**table).ok_or(Denial::Unknown)
    }

    /// The target, if it is an ordinary table.
    fn visible(&self, target: Target<'a>) -> Result<&'a KnownTable, Denial> {
        match target {
            Target::Table(table) => Ok(table),
            Target::Catalogue | Target::Ledger | Target::Index(..) => Err(self.internal()),
        }
    }

    fn write(&self, action: &str, target: Target<'a>, options: &ArchivedWriteOptions<'_>) -> Decision {
        if matches!(target, Target::Ledger) {
            return Ok(Grant::OwnRows);
        }
        let returned: [ReturnContent; 2] = [options.return_old.into(), options.return_new.into()];
        self.on_table(
            action,
            for_write(options.return_old_on_failure || returned.contains(&ReturnContent::Item)),
            target,
        )
    }

    /// Nodes deliver a transaction's decision to the tables that its ledger row lists.
    fn open_transaction(&self, item: &[u8]) -> Decision {
        let row =
            Item::check(item).ok().and_then(|row| LedgerRow::from_attributes(&row.to_attributes()).ok());
        let groups = row.and_then(|row| row.groups);
        groups.iter().flatten().try_for_each(|(table, _)| self.any_write(table).map(drop))?;
        Ok(Grant::OwnRows)
    }

    fn any_write(&self, table: &str) -> Decision {
        let check = |kind| self.on_name(action_name(kind), &[Write], table);
        check(ActionKind::Put).or_else(|denial| {
            [ActionKind::Update, ActionKind::Delete, ActionKind::Check]
                .into_iter()
                .find_map(|kind| check(kind).ok())
                .ok_or(denial)
        })
    }

    /// One message combines several of DynamoDB's actions.
    fn update_table(&self, change: &ArchivedUpdateTable, has_settings: bool, has_ttl: bool) -> Decision {
        let tags = !change.tags_set.is_empty();
        let untags = !change.tags_removed.is_empty();
        let updates = has_settings || change.billing.is_some() || change.deletion_protection.is_some();
        let actions = [
            ("UpdateTable", updates || !(tags || untags || has_ttl)),
            ("TagResource", tags),
            ("UntagResource", untags),
            ("UpdateTimeToLive", has_ttl),
        ];
        let mut used = actions.into_iter().filter(|(_, is_used)| *is_used);
        used.try_fold(Grant::Full, |_, (action, _)| self.on_name(action, &[Manage], &change.name))
    }

    /// A new replica exports all items, and imports the writes of another region.
    fn change_replicas(&self, request: &wire::ArchivedChangeReplicas) -> Decision {
        let further: &[(&str, Permission)] = match request.change {
            wire::ArchivedReplicaChange::Create(..) => &[
                ("CreateTableReplica", Manage),
                ("Scan", Read),
                ("PutItem", Write),
                ("UpdateItem", Write),
                ("DeleteItem", Write),
            ],
            wire::ArchivedReplicaChange::Delete(_) => {
                &[("DeleteTableReplica", Manage), ("DeleteTable", Manage)]
            }
            _ => &[],
        };
        let mut actions = [("UpdateTable", Manage)].iter().chain(further);
        actions.try_fold(Grant::Full, |_, (action, needed)| self.on_name(action, &[*needed], &request.table))
    }

    /// An index is described with its table.
    fn describe(&self, name: &str) -> Decision {
        self.on_name("DescribeTable", &[], name.split_once(':').map_or(name, |(table, _)| table))
    }

    fn read_index(&self, range: &ArchivedRange<'_>, table: &str, index: &str) -> Decision {
        self.require(range_action(range), &[Read], table, Resource::Index(table, index))
    }

    fn check_stream(&self, kind: StreamKind, frame: &Frame, table_of: TableOf<'_>) -> Decision {
        macro_rules! fields {
            ($message:ty) => {{
                let request = decode::<$message>(frame)?;
                (&request.partition, &request.generation, u64::from(request.stream))
            }};
        }
        let (action, needed, (partition, generation, since)): (_, &[Permission], _) = match kind {
            StreamKind::ReadChanges => ("GetRecords", &[Read], fields!(wire::ReadChanges)),
            StreamKind::SeekStream => ("GetShardIterator", &[Read], fields!(wire::SeekStream)),
            StreamKind::ListStreamShards => ("DescribeStream", &[], fields!(wire::ListStreamShards)),
            StreamKind::AskFeed => {
                let request = decode::<wire::AskFeed>(frame)?;
                ("DescribeStream", &[], (&request.partition, &request.generation, 0))
            }
        };
        let table = self.table(partition.into(), generation.into(), table_of)?;
        let name = remnant_of(&table.name).unwrap_or(&table.name);
        if is_hidden(name) {
            return Err(self.internal());
        }
        let mut label_ms = table.stream_ms;
        if (1..table.stream_since).contains(&since) {
            let prefix = retired_prefix(name);
            let mut retired = self.snapshot.security.with_prefix(&prefix).filter_map(RetiredStream::from_row);
            // The policy of the latest stream grants nothing on an earlier one.
            let retired = retired.find(|one| (one.table.id, one.stream.since) == (table.id, since));
            label_ms = retired.map_or(0, |retired| retired.stream.made_ms);
        }
        self.require(action, needed, name, Resource::Stream(name, label_ms))
    }

    fn on_table(&self, action: &str, needed: &[Permission], target: Target<'a>) -> Decision {
        let table = &self.visible(target)?.name;
        self.require(action, needed, table, Resource::Table(table))
    }

    fn on_name(&self, action: &str, needed: &[Permission], table: &str) -> Decision {
        if is_hidden(table) {
            return Err(self.internal());
        }
        self.require(action, needed, table, Resource::Table(table))
    }

    /// Requires all of `needed`, or any permission if it is empty, unless a policy decides.
    fn require(&self, action: &str, needed: &[Permission], table: &str, resource: Resource<'_>) -> Decision {
        let lacking = match needed {
            [] => (!self.permissions.allow_any(table)).then_some("a"),
            _ => needed.iter().find(|&&one| !self.permissions.allow(one, table)).map(|one| one.name()),
        };
        if self.snapshot.policies.decide(self.name, action, resource, None).permits(lacking.is_none()) {
            return Ok(Grant::Full);
        }
        let reason =
            lacking.map_or("is denied by a policy".to_owned(), |name| format!("requires {name} permission"));
        let message =
            format!("access denied for user {}: {action} on table {table:.255} {reason}", self.name);
        Err(Denial::Permission { table: Some(format!("{table:.255}")), message })
    }

    fn internal(&self) -> Denial {
        let message = format!(
            "access denied for user {}: the cluster's internal data requires an administrator's certificate",
            self.name
        );
        Denial::Permission { table: None, message }
    }
}

/// A write that returns items also reads.
fn for_write(returns_items: bool) -> &'static [Permission] {
    if returns_items { &[Write, Read] } else { &[Write] }
}

fn action_name(kind: ActionKind) -> &'static str {
    match kind {
        ActionKind::Check => "ConditionCheckItem",
        ActionKind::Put => "PutItem",
        ActionKind::Delete => "DeleteItem",
        ActionKind::Update => "UpdateItem",
    }
}

/// A range is a query if it stays within one partition key.
pub(crate) fn range_action(range: &ArchivedRange<'_>) -> &'static str {
    match collection_of(&range.lower).zip(range.upper.as_deref()) {
        Some((collection, upper)) if upper.starts_with(collection) => "Query",
        _ => "Scan",
    }
}

/// The name in the key of a table's catalogue row.
pub(crate) fn table_in(key: &[u8]) -> Option<String> {
    match decode_key(key)? {
        (_, Some(KeyValue::S(name))) if key.starts_with(&tables_prefix()) => Some(name),
        _ => None,
    }
}

/// The prefix of the catalogue's list that has this key, if applications may read that list.
fn list_of(key: &[u8]) -> Option<Vec<u8>> {
    let mut lists = [tables_prefix(), partitions_prefix(), nodes_prefix()].into_iter().chain(scope_keys());
    lists.find(|prefix| key.starts_with(prefix))
}

/// The keys of the settings with the cluster's region and account, with which clients compare ARNs.
fn scope_keys() -> impl Iterator<Item = Vec<u8>> {
    [LOCAL_REGION_SETTING, STRETCHED_SETTING, HOME_SETTING].into_iter().map(security_key)
}

pub(super) fn is_listable(key: &[u8]) -> bool {
    list_of(key).is_some()
}

/// Whether a range stays within one such list, or is the one-row read by which clients find the leader.
pub(super) fn is_listing(range: &ArchivedRange<'_>, list_of: fn(&[u8]) -> Option<Vec<u8>>) -> bool {
    let end = list_of(&range.lower).and_then(|prefix| successor(&prefix));
    match range.upper.as_deref() {
        Some(upper) => end.is_some_and(|end| upper <= end.as_slice()),
        None => range.lower.is_empty() && range.items_max == 1 && range.filter.is_none(),
    }
}
