//! Audit events of native requests.
//!
//! Every kind that needs a manager's role is recorded, unless `actions.rs` lists it as read-only, and so is every
//! `Forbidden` response. Item requests are recorded if their table has opted in and no router has sent them.

mod actions;
mod trails;

use crate::access::removed_peer;
use crate::access::users::table_in;
use crate::context::ShardContext;
use crate::control_host::ControlHost;
use crate::response::{Rejection, Response};
use crate::session::Session;
use actions::{
    ItemAccess, Recording, add_table, catalogue_read, describe, item_access, item_keys, recording,
    unmet_condition,
};
use evenkeel_audit::{
    BATCH_BYTES_MAX, Budget, Category, Event, Identity, Outcome, Queue, Quotas, Source, Trail, key_parameter,
};
use evenkeel_host::{Disk, Runtime};
use evenkeel_model::catalogue::split_table_security_name;
use evenkeel_model::hex::Hex;
use evenkeel_model::key::decode_key;
use evenkeel_model::{Attributes, ShardAddr, TableId};
use evenkeel_wire::frame::open_exact;
use evenkeel_wire::message::{ChangeSecurity, Get, OnBehalf};
use evenkeel_wire::{Cause, Frame, FrameHeader, Kind, RefusalCode, Rule, decode};
use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::sync::Arc;

fn identity(session: &Session) -> Identity {
    let sender = session.user().map_or_else(|| Identity::certificate(&session.caller()), Identity::user);
    Identity { principal_id: session.fingerprint.map(|key| Hex(&key).to_string()), ..sender }
}

pub(crate) fn revoked_event(now_ms: u64, session: &Session) -> Event {
    let mut event = Event::new(now_ms, Source::Native, "Connect", identity(session), session.address());
    event.set_error(Outcome::Denied, "CertificateRevoked", None);
    event
}

/// The event of a request, named after its kind.
pub(crate) fn request_event(now_ms: u64, session: &Session, header: &FrameHeader) -> Event {
    let name = Kind::from_number(header.kind).map(|kind| format!("{kind:?}")).unwrap_or_default();
    let port = session.address().map_or(0, |address| address.port());
    let request_id = Some(format!("{now_ms:x}-{port:04x}-{:x}", header.request_id));
    Event { request_id, ..Event::new(now_ms, Source::Native, &name, identity(session), session.address()) }
}

/// The error code and message of a response that is not a redirect.
fn refusal(response: &Response) -> Option<(RefusalCode, &str)> {
    let Err(Rejection::Refusal(refusal)) = response else { return None };
    Some((RefusalCode::from_number(refusal.code)?, &refusal.message))
}

/// Sets an event's outcome. A message about items may quote them, and is left out.
pub(crate) fn with_outcome(mut event: Event, response: &Response) -> Event {
    if let Some((RefusalCode::Forbidden, message)) = refusal(response) {
        event.set_error(Outcome::Denied, "AccessDeniedException", Some(message));
    } else if let Some((code, message)) = refusal(response) {
        let message = (event.event_category == Category::Management).then_some(message);
        event.set_error(Outcome::Failure, &format!("{code:?}"), message);
    } else if let Some(code) = response.as_ref().ok().and_then(unmet_condition) {
        event.set_error(Outcome::Failure, code, None);
    }
    event
}

/// Whether the client will repeat the request, which has had no effect.
fn is_repeated(response: &Response) -> bool {
    response.as_ref().is_err_and(Rejection::is_redirect)
        || refusal(response).is_some_and(|(code, _)| code.is_retryable())
}

pub(crate) fn is_denial(response: &Response) -> bool {
    matches!(refusal(response), Some((RefusalCode::Forbidden, _)))
}

fn is_management(kind: Kind) -> bool {
    matches!(kind.rule(), Rule::Tables | Rule::Router | Rule::Admin)
}

/// Names the process that has sent an event.
fn reporter(session: &Session) -> String {
    session
        .address()
        .map_or_else(|| session.caller(), |address| format!("{} at {}", session.caller(), address.ip()))
}

/// Records a shard's audit events, and stores those of the cluster on the catalogue's leader.
pub struct Auditor<D: Disk, R: Runtime> {
    context: Rc<ShardContext<D, R>>,
    control: Rc<ControlHost<D, R>>,
    queue: Queue,
    leader: Cell<Option<ShardAddr>>,
    budget: RefCell<Budget>,
    quotas: RefCell<Quotas>,
}

impl<D: Disk, R: Runtime> Auditor<D, R> {
    pub(crate) fn new(context: Rc<ShardContext<D, R>>, control: Rc<ControlHost<D, R>>) -> Self {
        Self {
            queue: Queue::default(),
            leader: Cell::default(),
            budget: RefCell::default(),
            quotas: RefCell::default(),
            context,
            control,
        }
    }

    /// Whether a request must run in [`Self::dispatch_management`].
    #[inline]
    pub(crate) fn is_management(&self, kind: Option<Kind>) -> bool {
        kind.is_some_and(is_management) && self.context.node.directory.is_followed()
    }

    /// Runs and records a management request.
    pub(crate) async fn dispatch_management(self: &Rc<Self>, session: &Session, frame: &Frame) -> Response {
        let recording = recording(frame, self.context.identity.place.shard);
        if recording == Recording::Skipped {
            return self.context.dispatch(session, frame).await;
        }
        let (response, event) = self.dispatch_as(self.event(session, frame), session, frame).await;
        if let Some(event) = event.filter(|_| !is_repeated(&response) && !is_denial(&response)) {
            if recording == Recording::Awaited && response.is_ok() {
                self.store_event(event).await;
            } else {
                self.queue.push(with_outcome(event, &response));
            }
        }
        response
    }

    /// Runs a management request for a router's user. The router records failures itself.
    pub(crate) async fn on_behalf(self: &Rc<Self>, session: &Session, frame: &Frame) -> Response {
        let request = decode::<OnBehalf>(frame)?;
        let inner = open_exact(frame.body.slice_ref(&request.frame)).ok();
        let inner = inner.filter(|inner| Kind::from_number(inner.header.kind).is_some_and(is_management));
        let inner = inner.ok_or_else(|| invalid("OnBehalf must contain a management request"))?;
        let claimed = decode_event(&request.event)?;
        let own = self.event(session, &inner);
        let mut event = Event {
            event_time: own.event_time,
            event_category: own.event_category,
            outcome: own.outcome,
            reported_by: Some(reporter(session)),
            ..claimed
        };
        for resource in own.resources.iter() {
            event.add_resource(&resource.kind, &resource.name);
        }
        if own.event_name == "PutSecuritySetting" && event.event_name != "UpdateTable" {
            // A second step of the user's action, which has its event already.
            event.event_name = own.event_name;
        } else if own.event_name != event.event_name {
            event.response_elements.insert("nativeAction".to_owned(), own.event_name.into());
        }
        let (response, event) = self.dispatch_as(event, session, &inner).await;
        if let Some(event) =
            event.filter(|_| response.as_ref().is_ok_and(|frame| unmet_condition(frame).is_none()))
        {
            match Kind::from_number(inner.header.kind) {
                Some(Kind::ChangeReplicas) => self.store_event(event).await,
                _ => self.queue.push(event),
            }
        }
        response
    }

    /// Runs a request, and returns its event unless the catalogue has stored it with a change.
    async fn dispatch_as(
        self: &Rc<Self>,
        event: Event,
        session: &Session,
        frame: &Frame,
    ) -> (Response, Option<Event>) {
        let request = Box::pin(self.context.dispatch(session, frame));
        match self.control.get() {
            Ok(control) => control.audited(event, request).await,
            Err(_) => (request.await, Some(event)),
        }
    }

    /// What a request accesses, if that is a data event. Such a request runs as a task.
    #[inline]
    pub(crate) fn audited_access(&self, session: &Session, frame: &Frame) -> Option<(ItemAccess, Arc<str>)> {
        if !session.is_native() || self.context.directory.get()?.audited.is_empty() {
            return None;
        }
        let access = item_access(frame)?;
        let table = self.table_of(&access)?;
        let snapshot = self.context.directory.get()?;
        let name = &snapshot.tables.get(&table)?.name;
        snapshot.audited.includes(name.split(':').next()?, access.is_write).then(|| (access, name.clone()))
    }

    fn table_of(&self, &ItemAccess { partition, generation, .. }: &ItemAccess) -> Option<TableId> {
        let replica = self
            .context
            .shard
            .serving(partition, generation)
            .or_else(|| self.context.shard.children(partition).pop());
        Some(replica?.row().table)
    }

    /// Records a denial or a data event, if the request is one. `access` was determined before it ran, when the
    /// directory may still have lacked the table.
    #[inline]
    pub(crate) fn audit_response(
        &self,
        session: &Session,
        frame: &Frame,
        access: Option<(ItemAccess, Arc<str>)>,
        response: &Response,
    ) {
        if is_denial(response) {
            self.queue.push(with_outcome(self.event(session, frame), response));
        } else if response.is_err() && removed_peer(&self.context, session).is_some() {
            let mut event = self.event(session, frame);
            event.set_error(Outcome::Denied, "NodeRemoved", None);
            self.queue.push(event);
        } else if let Some((access, table)) =
            access.or_else(|| self.audited_access(session, frame)).filter(|_| !is_repeated(response))
        {
            let sender = (session.fingerprint, session.user(), session.address().map(|address| address.ip()));
            let outcome =
                (refusal(response).map(|(code, _)| code), response.as_ref().ok().and_then(unmet_condition));
            let name = session.user().map_or_else(|| session.caller().into(), std::borrow::Cow::Borrowed);
            let keys = self.audited_keys(&access, frame).unwrap_or_default();
            for key in keys.iter().map(|key| Some(key_parameter(key))).chain(keys.is_empty().then_some(None))
            {
                self.queue.record(
                    Trail::Data,
                    Some(&name),
                    (sender, access.action, &table, outcome, &key),
                    || {
                        let mut event = self.event(session, frame);
                        add_table(&mut event, &table);
                        if let Some(key) = &key {
                            event.add_parameter("key", key.clone());
                        }
                        with_outcome(event, response)
                    },
                );
            }
        }
    }

    /// The keys of a request's items, if its table records them.
    fn audited_keys(&self, access: &ItemAccess, frame: &Frame) -> Option<Vec<Attributes>> {
        let table = self.table_of(access)?;
        let snapshot = self.context.directory.get()?;
        let schema =
            &snapshot.tables.get(&table).filter(|table| snapshot.audited.has_keys(&table.name))?.schema;
        let named = |key: &Vec<u8>| {
            let (partition, sort) = decode_key(key)?;
            let parts = [Some((&schema.partition, partition)), schema.sort.as_ref().zip(sort)];
            Some(
                parts
                    .into_iter()
                    .flatten()
                    .map(|(part, value)| (part.name.as_str(), value.to_attribute()))
                    .collect(),
            )
        };
        item_keys(frame).ok()?.iter().map(named).collect()
    }

    /// Records a connection attempt with a revoked certificate.
    pub fn audit_revoked(&self, session: &Session) {
        self.queue.push(revoked_event(self.context.now_ms(), session));
    }

    fn event(&self, session: &Session, frame: &Frame) -> Event {
        let mut event = request_event(self.context.now_ms(), session, &frame.header);
        if let Some(action) = catalogue_read(frame) {
            action.clone_into(&mut event.event_name);
            if let Some(table) = decode::<Get>(frame).ok().and_then(|get| table_in(&get.key)) {
                add_table(&mut event, &table);
            }
        } else if let Some(access) = item_access(frame) {
            (event.event_name, event.event_category) = (access.action.to_owned(), Category::Data);
            match self.table_of(&access).and_then(|table| self.context.table_name(table)) {
                Some(table) => add_table(&mut event, &table),
                None => event.add_resource("partition", access.partition),
            }
        }
        if let Ok(change) = decode::<ChangeSecurity>(frame)
            && let Some(table) =
                split_table_security_name(&change.name).and_then(|(id, _)| self.context.table_name(id))
        {
            add_table(&mut event, &table);
        }
        // A malformed request keeps the name of its kind.
        let _ = describe(&mut event, frame, self.context.identity.place.node);
        event
    }
}

fn invalid(message: impl Into<String>) -> Rejection {
    Rejection::new(Cause::Invalid, message)
}

pub(super) fn decode_event(line: &str) -> Result<Event, Rejection> {
    if line.len() > BATCH_BYTES_MAX {
        return Err(invalid(format!("an audit event exceeds {BATCH_BYTES_MAX} bytes")));
    }
    Event::decode(line).map_err(invalid)
}
