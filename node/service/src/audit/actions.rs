//! The names, resources and parameters under which native requests are recorded. Names are those of DynamoDB and IAM
//! where they exist.

use crate::access::users::range_action;
use bytes::Bytes;
use evenkeel_audit::{Event, SELECTION_PREFIX};
use evenkeel_model::catalogue::pairing::{PEER_REGION_PREFIX, PeerRegion};
use evenkeel_model::catalogue::streams::remnant_of;
use evenkeel_model::catalogue::{
    ENFORCEMENT, security_prefix, split_user_security_name, tables_prefix, users_prefix,
};
use evenkeel_model::{Generation, NodeId, PartitionId, ShardId};
use evenkeel_policy::StoredPolicy;
use evenkeel_wire::frame::{open_exact, parse_header};
use evenkeel_wire::kinds::{AdminKind, Class, ClusterKind, ItemKind, StreamKind, TableKind};
use evenkeel_wire::message::{self as wire, ArchivedNodeChange, ArchivedUserAction};
use evenkeel_wire::table_command::{TableAction, TableCommand};
use evenkeel_wire::{DecodeError, Frame, Kind, decode};

/// A longer request is recorded without its documents and lists.
const DETAIL_BYTES_MAX: usize = 32 * 1024;

/// What an item request does.
pub(crate) struct ItemAccess {
    pub action: &'static str,
    pub is_write: bool,
    pub partition: PartitionId,
    pub generation: Generation,
}

/// What happens to the event of a management request, unless the catalogue has stored it with a change.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Recording {
    /// There is no event.
    Skipped,
    Queued,
    /// A success waits until its event is stored. It changes a node or another region, so no catalogue entry carries
    /// the event.
    Awaited,
}

fn class_of(frame: &Frame) -> Option<Class> {
    Kind::from_number(frame.header.kind)?.class()
}

/// The request inside a traced one.
fn traced_request(frame: &Frame) -> Option<Frame> {
    open_exact(frame.body.slice_ref(&decode::<wire::Traced>(frame).ok()?.frame)).ok()
}

pub(super) fn item_access(frame: &Frame) -> Option<ItemAccess> {
    let traced = traced_request(frame);
    let frame = traced.as_ref().unwrap_or(frame);
    macro_rules! access {
        ($message:ident $(.$field:ident)?, $is_write:expr, $action:expr) => {{
            let request = decode::<wire::$message>(frame).ok()?;
            $(let request = &request.$field;)?
            let partition = (&request.partition).into();
            let generation = (&request.generation).into();
            let access = |action| ItemAccess { action, is_write: $is_write, partition, generation };
            Some(request).map($action).map(access)
        }};
    }
    match class_of(frame)? {
        Class::Item(kind) => match kind {
            ItemKind::Get => access!(Get, false, |_| "GetItem"),
            ItemKind::Put => access!(Put, true, |_| "PutItem"),
            ItemKind::Delete => access!(Delete, true, |_| "DeleteItem"),
            ItemKind::Update => access!(Update, true, |_| "UpdateItem"),
            ItemKind::Range => access!(Range, false, range_action),
            ItemKind::RangeOfIndex => access!(RangeOfIndex.range, false, range_action),
            ItemKind::SearchVectors => access!(SearchVectors, false, |_| "SearchVectors"),
            ItemKind::GetTogether => access!(GetTogether, false, |_| "TransactGetItems"),
            ItemKind::Prepare => access!(Prepare, true, |_| "TransactWriteItems"),
            // The transaction's prepare has the event.
            ItemKind::Finish => None,
        },
        Class::Stream(kind) => match kind {
            StreamKind::ReadChanges => access!(ReadChanges, false, |_| "GetRecords"),
            StreamKind::AskFeed | StreamKind::ListStreamShards | StreamKind::SeekStream => None,
        },
        Class::Routing(_)
        | Class::Auxiliary(_)
        | Class::Command(_)
        | Class::Table(_)
        | Class::Admin(_)
        | Class::Control(_)
        | Class::Cluster(_) => None,
    }
}

/// The encoded keys that an item request names.
pub(super) fn item_keys(frame: &Frame) -> Result<Vec<Vec<u8>>, DecodeError> {
    let traced = traced_request(frame);
    let frame = traced.as_ref().unwrap_or(frame);
    let Some(Class::Item(kind)) = class_of(frame) else { return Ok(Vec::new()) };
    Ok(match kind {
        ItemKind::Get => vec![decode::<wire::Get>(frame)?.key.to_vec()],
        ItemKind::Put => vec![decode::<wire::Put>(frame)?.key.to_vec()],
        ItemKind::Delete => vec![decode::<wire::Delete>(frame)?.key.to_vec()],
        ItemKind::Update => vec![decode::<wire::Update>(frame)?.key.to_vec()],
        ItemKind::GetTogether => {
            decode::<wire::GetTogether>(frame)?.keys.iter().map(|key| key.to_vec()).collect()
        }
        ItemKind::Prepare => {
            decode::<wire::Prepare>(frame)?.actions.iter().map(|action| action.key.to_vec()).collect()
        }
        ItemKind::Range | ItemKind::RangeOfIndex | ItemKind::SearchVectors | ItemKind::Finish => Vec::new(),
    })
}

/// The action, if a request reads the catalogue.
pub(super) fn catalogue_read(frame: &Frame) -> Option<&'static str> {
    let get = decode::<wire::Get>(frame).map(|get| (&get.partition, &*get.key, false));
    let range = |_| decode::<wire::Range>(frame).map(|range| (&range.partition, &*range.lower, true));
    let (partition, key, is_list) = get.or_else(range).ok()?;
    if PartitionId::from(partition) != PartitionId::CATALOGUE {
        return None;
    }
    let actions = [
        (tables_prefix(), ["DescribeTable", "ListTables"]),
        (users_prefix(), ["GetUser", "ListUsers"]),
        (security_prefix(), ["GetSecuritySetting", "ListSecuritySettings"]),
    ];
    let found = actions.into_iter().find(|(prefix, _)| key.starts_with(prefix));
    Some(found.map_or("ReadCatalogue", |(_, actions)| actions[usize::from(is_list)]))
}

/// How a permitted request is recorded as management.
pub(super) fn recording(frame: &Frame, shard: ShardId) -> Recording {
    let queued_if = |is_action| if is_action { Recording::Queued } else { Recording::Skipped };
    let Some(class) = class_of(frame) else { return Recording::Skipped };
    match class {
        Class::Command(_) => Recording::Queued,
        Class::Table(kind) => match kind {
            TableKind::DeleteTable | TableKind::CutTable => Recording::Queued,
            TableKind::ChangeReplicas => Recording::Awaited,
            TableKind::ChangeRecovery => {
                queued_if(decode::<wire::ChangeRecovery>(frame).is_ok_and(|request| request.change.is_some()))
            }
            TableKind::AskRestore | TableKind::ListSystemBackups | TableKind::MakeLedger => {
                Recording::Skipped
            }
        },
        Class::Admin(kind) => match kind {
            AdminKind::ChangeUser
            | AdminKind::SetUser
            | AdminKind::ResealSecret
            | AdminKind::ChangeSecurity
            | AdminKind::ChangeNode
            | AdminKind::DrainNodes
            | AdminKind::FormCluster => Recording::Queued,
            AdminKind::ChangeKeys | AdminKind::AcceptLoss | AdminKind::ExpelReplica => Recording::Awaited,
            AdminKind::VerifyReplicas => queued_if(
                decode::<wire::VerifyReplicas>(frame).is_ok_and(|request| request.repair_from.is_some()),
            ),
            AdminKind::DiscardStream => {
                queued_if(decode::<wire::DiscardStream>(frame).is_ok_and(|request| request.poll.is_none()))
            }
            // Every shard of a node gets one.
            AdminKind::AdoptFormats => queued_if(shard == ShardId(0)),
            AdminKind::ReadAudit
            | AdminKind::ListCredentials
            | AdminKind::ComparePartition
            | AdminKind::CompareReference => Recording::Skipped,
        },
        Class::Item(_)
        | Class::Routing(_)
        | Class::Auxiliary(_)
        | Class::Stream(_)
        | Class::Control(_)
        | Class::Cluster(_) => Recording::Skipped,
    }
}

/// Names a management request that this node has received. Other requests keep the name that their event has.
pub(super) fn describe(event: &mut Event, frame: &Frame, node: NodeId) -> Result<(), DecodeError> {
    let Some(class) = class_of(frame) else { return Ok(()) };
    match class {
        Class::Command(_) => match TableCommand::decode(frame)?.map(|command| command.action) {
            Some(TableAction::Create(table, _)) => name_table_action(event, "CreateTable", &table.name),
            Some(TableAction::Restore(request)) => {
                name_table_action(event, "RestoreTable", &request.table.name)
            }
            Some(TableAction::Update(change, _)) => name_table_action(event, "UpdateTable", &change.name),
            None => {}
        },
        Class::Table(kind) => describe_table_request(event, kind, frame)?,
        Class::Admin(kind) => describe_administration(event, kind, frame, node)?,
        Class::Cluster(ClusterKind::AskEncryption) => {
            "DescribeEncryption".clone_into(&mut event.event_name);
            event.add_resource("node", node.to_string());
        }
        Class::Item(_)
        | Class::Routing(_)
        | Class::Auxiliary(_)
        | Class::Stream(_)
        | Class::Control(_)
        | Class::Cluster(_) => {}
    }
    Ok(())
}

fn describe_table_request(event: &mut Event, kind: TableKind, frame: &Frame) -> Result<(), DecodeError> {
    let (action, table) = match kind {
        TableKind::DeleteTable => ("DeleteTable", wire::DeleteTable::read(frame)?.0),
        TableKind::ChangeReplicas => {
            let request = decode::<wire::ChangeReplicas>(frame)?;
            let (parameter, value) = replica_update(&request.change);
            event.add_parameter(parameter, format!("{value:.64}"));
            ("UpdateTable", request.table.as_str())
        }
        TableKind::CutTable => ("CreateRestorePoint", decode::<wire::CutTable>(frame)?.table.as_str()),
        TableKind::ChangeRecovery => match decode::<wire::ChangeRecovery>(frame)? {
            request if request.change.is_some() => ("UpdateContinuousBackups", request.table.as_str()),
            request => ("DescribeContinuousBackups", request.table.as_str()),
        },
        TableKind::AskRestore | TableKind::ListSystemBackups | TableKind::MakeLedger => return Ok(()),
    };
    name_table_action(event, action, table);
    Ok(())
}

fn name_table_action(event: &mut Event, action: &str, table: &str) {
    action.clone_into(&mut event.event_name);
    add_table(event, table);
}

/// The name and the value of the parameter that describes a change of replicas.
fn replica_update(change: &wire::ArchivedReplicaChange) -> (&'static str, &str) {
    use wire::ArchivedReplicaChange as Change;
    match change {
        Change::Create(region, _) => ("createReplica", region),
        Change::Update(region, _) => ("updateReplica", region),
        Change::Delete(region) => ("deleteReplica", region),
        Change::Disassociate(region) => ("disassociateReplica", region),
        Change::SetDisassociationProtection(is_on) => {
            ("disassociationProtectionEnabled", if *is_on { "true" } else { "false" })
        }
    }
}

fn describe_administration(
    event: &mut Event,
    kind: AdminKind,
    frame: &Frame,
    node: NodeId,
) -> Result<(), DecodeError> {
    let has_details = frame.body.len() <= DETAIL_BYTES_MAX;
    let (action, resource, name) = match kind {
        AdminKind::ChangeUser => {
            let request = decode::<wire::ChangeUser>(frame)?;
            (user_action(&request.action), "user", request.name.to_string())
        }
        AdminKind::SetUser => {
            let request = decode::<wire::SetUser>(frame)?;
            (describe_set_user(event, request, has_details), "user", request.name.to_string())
        }
        AdminKind::ResealSecret => {
            ("ReencryptAccessKey", "user", decode::<wire::ResealSecret>(frame)?.name.to_string())
        }
        AdminKind::ChangeSecurity => {
            let request = decode::<wire::ChangeSecurity>(frame)?;
            add_setting(event, request, has_details);
            let (actions, resource, name) = setting(&request.name);
            (actions[usize::from(request.value.is_none())], resource, name.to_owned())
        }
        AdminKind::ChangeNode => {
            let request = decode::<wire::ChangeNode>(frame)?;
            let action = match request.change {
                ArchivedNodeChange::Drain => "DrainNode",
                ArchivedNodeChange::KeepOn => "CancelNodeDrain",
                ArchivedNodeChange::Remove => "RemoveNode",
            };
            (action, "node", NodeId::from(&request.node).to_string())
        }
        AdminKind::DrainNodes => {
            let Some((last, others)) = decode::<wire::DrainNodes>(frame)?.nodes.split_last() else {
                return Ok(());
            };
            for node in others.iter() {
                event.add_resource("node", NodeId::from(node));
            }
            ("DrainNode", "node", NodeId::from(last).to_string())
        }
        AdminKind::ChangeKeys => match decode::<wire::ChangeKeys>(frame)?.into() {
            wire::ChangeKeys::RewrapNode => ("RotateRootKey", "node", node.to_string()),
            wire::ChangeKeys::RewrapArchive => ("RotateRootKey", "archive", "keys".to_owned()),
            wire::ChangeKeys::RotateNode => ("RotateDataKey", "node", node.to_string()),
            wire::ChangeKeys::RotateArchive => ("RotateDataKey", "archive", "keys".to_owned()),
        },
        AdminKind::AdoptFormats => ("AdoptFormats", "node", node.to_string()),
        AdminKind::AcceptLoss => (
            "AcceptLoss",
            "partition",
            PartitionId::from(&decode::<wire::AcceptLoss>(frame)?.partition).to_string(),
        ),
        AdminKind::ExpelReplica => {
            let request = decode::<wire::ExpelReplica>(frame)?;
            event.add_parameter("regionName", format!("{:.64}", request.region.as_str()));
            name_table_action(event, "RemoveTableReplica", &request.table);
            return Ok(());
        }
        AdminKind::DiscardStream => {
            let request = decode::<wire::DiscardStream>(frame)?;
            event.add_parameter("partition", PartitionId::from(&request.partition).to_string());
            name_table_action(event, "DiscardStreamRecords", &request.table);
            return Ok(());
        }
        AdminKind::VerifyReplicas => {
            let request = decode::<wire::VerifyReplicas>(frame)?;
            let action = if request.repair_from.is_some() { "RepairReplicas" } else { "VerifyReplicas" };
            name_table_action(event, action, &request.table);
            return Ok(());
        }
        AdminKind::ComparePartition
        | AdminKind::CompareReference
        | AdminKind::ListCredentials
        | AdminKind::ReadAudit
        | AdminKind::FormCluster => return Ok(()),
    };
    action.clone_into(&mut event.event_name);
    event.add_resource(resource, name);
    Ok(())
}

fn user_action(action: &ArchivedUserAction) -> &'static str {
    match action {
        ArchivedUserAction::Create(_) => "CreateUser",
        ArchivedUserAction::Rotate(_) => "RotateAccessKey",
        ArchivedUserAction::Replace(_) => "ReplaceAccessKeys",
        ArchivedUserAction::Delete => "DeleteUser",
    }
}

/// Adds the request's parameters, and returns its action.
fn describe_set_user(event: &mut Event, request: &wire::ArchivedSetUser, has_details: bool) -> &'static str {
    if let Some(words) = request.rights.as_ref().filter(|_| has_details) {
        event.add_parameter("permissions", words.iter().map(|word| word.as_str()).collect::<Vec<_>>());
    }
    let is_password = request.pass.is_some() && request.rights.is_none();
    let update = if is_password { "ChangePassword" } else { "UpdateUser" };
    if request.create.is_some() { "CreateUser" } else { update }
}

fn add_setting(event: &mut Event, request: &wire::ArchivedChangeSecurity, has_details: bool) {
    let value = request.value.as_deref().filter(|value| has_details && !value.is_empty());
    event.add_parameter("setting", format!("{:.512}", request.name.as_str()));
    if let Some(policy) = value.and_then(StoredPolicy::decode) {
        event.add_parameter("policy", policy.document);
    } else if let Some(peer) = value.and_then(PeerRegion::decode) {
        event.add_parameter("cluster", peer.cluster.to_string());
        event.add_parameter("tables", peer.tables.join(","));
        event.add_parameter("forwarding", peer.forwarding.to_string());
    } else if let Some(Ok(value)) = value.map(str::from_utf8) {
        event.add_parameter("value", value);
    }
}

/// The actions that write and delete a security setting, and the type and name of its resource.
fn setting(name: &str) -> ([&'static str; 2], &'static str, &str) {
    if let Some(table) = name.strip_prefix(SELECTION_PREFIX) {
        (["EnableDataEvents", "DisableDataEvents"], "table", table)
    } else if let Some(key) = name.strip_prefix("revoked/") {
        (["RevokeCertificate", "DeleteRevocation"], "certificate", key)
    } else if let Some(binding) = name.strip_prefix(evenkeel_trust::MACHINE_PREFIX) {
        (
            ["BindCertificate", "UnbindCertificate"],
            "certificate",
            binding.rsplit('/').next().unwrap_or(binding),
        )
    } else if let Some((user, _)) =
        split_user_security_name(name).filter(|(_, part)| part.starts_with("policy/"))
    {
        (["PutUserPolicy", "DeleteUserPolicy"], "user", user)
    } else if name.starts_with("table/") && name.ends_with("policy") {
        (["PutResourcePolicy", "DeleteResourcePolicy"], "setting", name)
    } else if let Some(region) = name.strip_prefix(PEER_REGION_PREFIX) {
        (["PairRegion", "UnpairRegion"], "region", region)
    } else if let Some(role) = name.strip_prefix(evenkeel_policy::ROLE_PREFIX) {
        (["PutRole", "DeleteRole"], "role", role)
    } else if let Some(issuer) = name.strip_prefix(evenkeel_policy::ISSUER_PREFIX) {
        (["PutIssuerKeys", "DeleteIssuerKeys"], "issuer", issuer)
    } else if let Some(node) = name.strip_prefix(evenkeel_wire::drain::ARCHIVE_GAP_PREFIX) {
        (["AcceptArchiveGap", "RejectArchiveGap"], "node", node)
    } else if let Some(table) = name.strip_prefix(evenkeel_model::catalogue::quotas::QUOTA_PREFIX) {
        (["PutStorageQuota", "DeleteStorageQuota"], "table", table)
    } else if name == ENFORCEMENT {
        (["EnableEnforcement", "DisableEnforcement"], "setting", name)
    } else {
        (["PutSecuritySetting", "DeleteSecuritySetting"], "setting", name)
    }
}

/// The error code, if a regular response says that the request had no effect.
pub(super) fn unmet_condition(response: &Bytes) -> Option<&'static str> {
    let frame = || open_exact(response.clone()).ok();
    let is_applied = match Kind::from_number(parse_header(response.first_chunk()?).ok()?.kind)? {
        Kind::ConditionFailed => false,
        Kind::SecurityChanged => decode::<wire::SecurityChanged>(&frame()?).ok()?.is_applied,
        _ => true,
    };
    (!is_applied).then_some("ConditionalCheckFailedException")
}

/// Adds a table, or the table and name of a global index.
pub(super) fn add_table(event: &mut Event, name: &str) {
    let name = remnant_of(name).unwrap_or(name);
    let index = name.split_once(':').filter(|(table, _)| !table.is_empty());
    let table = format!("{:.255}", index.map_or(name, |(table, _)| table));
    event.add_resource("table", &table);
    event.add_parameter("tableName", table);
    if let Some((_, index)) = index {
        event.add_parameter("indexName", format!("{index:.255}"));
    }
}
