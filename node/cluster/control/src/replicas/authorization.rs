//! A region's decision on another region's request to create, update or delete its replica.
//!
//! The sender has authenticated the user. Here an explicit Deny always applies, and a user of the same name must have the
//! permission. Without such a user, the pairing grants it.

use super::ReplicaController;
use crate::error::ControlError;
use evenkeel_audit::{Event, Identity, Outcome, Source};
use evenkeel_model::catalogue::Permission::{self, Manage, Read, Write};
use evenkeel_model::catalogue::global::{Descriptor, Member, MemberState};
use evenkeel_model::catalogue::pairing::LOCAL_REGION_SETTING;
use evenkeel_model::catalogue::{table_security_name, user_security_name};
use evenkeel_model::{Attribute, AttributeValue, Attributes, ItemView, encode_item};
use evenkeel_policy::{Context, HOME_SETTING, Policies, Resource};
use evenkeel_wire::message::REPLICA_DENIED;

/// Attributes beside the descriptor of a check. Release 412d0969 ignores them.
const SENDER_KIND: &str = "sender_kind";
const SENDER_NAME: &str = "sender_name";
const IS_UPDATE: &str = "is_update";

/// An IAM action, and the permission that grants it. Without one, only a Deny matters.
type Action = (&'static str, Option<Permission>);

const CREATE: &[Action] = &[
    ("CreateTableReplica", Some(Manage)),
    ("CreateTable", None),
    ("Scan", Some(Read)),
    ("PutItem", Some(Write)),
    ("UpdateItem", Some(Write)),
    ("DeleteItem", Some(Write)),
];
const DELETE: &[Action] =
    &[("DeleteTableReplica", Some(Manage)), ("DeleteTable", Some(Manage)), ("UpdateTable", None)];
const UPDATE: &[Action] = &[("UpdateTable", Some(Manage))];

impl ReplicaController<'_> {
    /// Encodes a descriptor for a check, with the sender of the running request. `is_update` says that the request
    /// changes the receiver's overrides.
    pub(super) fn encode_check(self, next: &Descriptor, is_update: bool) -> Vec<u8> {
        let item = next.encode();
        let Some(Identity { kind, user_name, .. }) = self.catalogue.sender() else { return item };
        let mut attributes = ItemView::parse(&item).expect("it was just encoded").to_attributes().into_vec();
        let more = [
            (SENDER_KIND, AttributeValue::S(kind)),
            (SENDER_NAME, user_name.map_or(AttributeValue::Null, AttributeValue::S)),
            (IS_UPDATE, AttributeValue::Bool(is_update)),
        ];
        attributes.extend(more.map(|(name, value)| Attribute { name: name.to_owned(), value }));
        encode_item(&Attributes::new(attributes))
    }

    /// Authorizes and records what the check `item` from `region` would do to the `local` replica.
    pub(super) async fn authorize(
        self,
        region: &str,
        table: &str,
        local: &Member,
        item: &[u8],
    ) -> Result<(), ControlError> {
        let attributes = ItemView::check(item).map(|item| item.to_attributes()).unwrap_or_default();
        let text = |name| match attributes.get(name) {
            Some(AttributeValue::S(text)) => Some(format!("{text:.64}")),
            _ => None,
        };
        let actions = match local.state {
            _ if attributes.get(IS_UPDATE) == Some(&AttributeValue::Bool(true)) => UPDATE,
            MemberState::Joining => CREATE,
            MemberState::Deleting => DELETE,
            MemberState::Active | MemberState::Disassociating => return Ok(()),
        };
        let mut sender = Identity::unknown(text(SENDER_NAME).as_deref());
        sender.kind = text(SENDER_KIND).unwrap_or(sender.kind);
        let user = sender.user_name.clone().filter(|name| sender == Identity::user(name));
        let mut event = self.replica_event(actions[0].0, table, sender);
        event.add_parameter("sourceRegion", region);
        if let Some(action) = self.denied_action(user.as_deref().unwrap_or_default(), table, actions).await? {
            let user = user.map_or("the caller".to_owned(), |name| format!("user {name}"));
            let own = &local.region;
            let message = format!(
                "{REPLICA_DENIED} {own}: {user} is not authorized to perform dynamodb:{action} on table {table} there"
            );
            event.set_error(Outcome::Denied, "AccessDeniedException", Some(&message));
            self.control.append_audit(vec![event]).await?;
            return Err(ControlError::ReplicaDenied(message));
        }
        if text(SENDER_KIND).is_some() {
            let mut decision = Event { event_name: "AuthorizeReplicaChange".to_owned(), ..event.clone() };
            decision.add_parameter("action", actions[0].0);
            self.control.append_audit(vec![decision]).await?;
        }
        if actions != UPDATE {
            self.replicas.authorized.borrow_mut().insert(table.to_owned(), event);
        }
        Ok(())
    }

    /// `user` is empty for an administrator's certificate or an unsigned request.
    async fn denied_action(
        self,
        user: &str,
        table: &str,
        actions: &[Action],
    ) -> Result<Option<&'static str>, ControlError> {
        let mut rows = self.catalogue.security_rows(&user_security_name(user, "")).await?;
        let policy = self.catalogue.table(table).await?.map(|table| table_security_name(table.id, "policy"));
        for name in [LOCAL_REGION_SETTING, HOME_SETTING].into_iter().chain(policy.as_deref()) {
            rows.extend(self.catalogue.security(name).await?);
        }
        let policies = Policies::default().updated(&rows.into_iter().collect());
        let known = if user.is_empty() { None } else { self.catalogue.user(user).await? };
        let context =
            Context { operation: "UpdateTable", now_s: self.control.now_ms() / 1000, ..Context::default() };
        let is_denied = |(action, needed): &&Action| {
            let has_permission =
                known.as_ref().zip(*needed).is_none_or(|(user, needed)| user.rights.allow(needed, table));
            !policies.decide(user, action, Resource::Table(table), Some(&context)).permits(has_permission)
        };
        Ok(actions.iter().find(is_denied).map(|(action, _)| *action))
    }

    /// Records a change to a table in the audit log, with the sender that this leader has authorized for it, if any.
    pub(super) async fn audited<T>(self, action: &str, table: &str, change: impl Future<Output = T>) -> T {
        let own = self.replica_event(action, table, Identity::certificate("node"));
        let authorized =
            self.replicas.authorized.borrow().get(table).filter(|event| event.event_name == action).cloned();
        let is_authorized = authorized.is_some();
        let event = Event { event_time: own.event_time.clone(), ..authorized.unwrap_or(own) };
        let (result, unused) = self.control.audited(event, change).await;
        if is_authorized && unused.is_none() {
            self.replicas.authorized.borrow_mut().remove(table);
        }
        result
    }

    fn replica_event(self, action: &str, table: &str, sender: Identity) -> Event {
        let mut event = Event::new(self.control.now_ms(), Source::Native, action, sender, None);
        event.add_resource("table", table);
        event.add_parameter("tableName", table);
        event
    }
}
