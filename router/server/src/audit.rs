//! Audit events of the DynamoDB API.
//!
//! A management request takes its event to the catalogue's leader, which stores it with the change. The router records
//! the rest: actions that change only the archive, failures, denials and data events.

use crate::availability::RequestTarget;
use crate::head::Head;
use crate::offload::INLINE_BYTES_MAX;
use crate::permissions::Caller;
use crate::request_id::RequestId;
use crate::sts::RoleSession;
use evenkeel_audit::{Category, Event, Identity, Outcome, Queue, Selection, Source, Trail};
use evenkeel_authentication::{RequestHead, SignedRequest, claimed_region};
use evenkeel_client_core::{Client, audit};
use evenkeel_dynamodb::operation::Class;
use evenkeel_dynamodb::{ApiError, ErrorKind, Operation};
use evenkeel_json::Raw;
use serde_json::{Map, Value};
use std::cell::RefCell;
use std::collections::HashSet;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};

/// A longer access key id may be a misplaced secret.
const KEY_ID_BYTES_MAX: usize = 32;
/// How long a response waits for its event to be stored.
const APPEND_TIMEOUT: Duration = Duration::from_secs(2);

#[derive(Default)]
pub struct Audit {
    pub queue: Queue,
    selection: RefCell<Arc<Selection>>,
}

impl Audit {
    /// Delivers events, and follows which tables have opted in. Never returns.
    pub async fn run(&self, client: &Client) {
        let follow = async {
            let mut rows = client.watch_security();
            rows.mark_changed();
            while rows.changed().await.is_ok() {
                self.selection.replace(Arc::new(Selection::new(&rows.borrow_and_update())));
            }
        };
        tokio::join!(follow, delivery_loop(&self.queue, client));
    }
}

/// Delivers events as they arrive. Never returns.
pub async fn delivery_loop(queue: &Queue, client: &Client) {
    loop {
        queue.filled().await;
        tokio::time::sleep(deliver(queue, client).await).await;
    }
}

/// Delivers the queued events, and returns how long to pause.
pub async fn deliver(queue: &Queue, client: &Client) -> Duration {
    queue.deliver(now_ms(), |events| async move { audit::append(client, events).await.ok() }).await
}

/// An authenticated user, or the session of a role.
pub fn identity_of(name: &str, session: Option<&RoleSession>) -> Identity {
    let Some(RoleSession { identity, .. }) = session else { return Identity::user(name) };
    let issuer = Some(identity.issuer.clone());
    let subject = Some(identity.subject.clone());
    Identity { kind: "AssumedRole".to_owned(), issuer, subject, ..Identity::user(name) }
}

pub fn now_ms() -> u64 {
    UNIX_EPOCH.elapsed().unwrap_or_default().as_millis() as u64
}

/// A request in progress. Dropping it records a cancellation, so that a client cannot hide a write by disconnecting.
pub struct AuditedRequest<'a> {
    pub audit: &'a Audit,
    pub operation: Operation,
    pub head: &'a Head<'a>,
    pub id: &'a RequestId,
    pub address: Option<SocketAddr>,
    pub target: &'a RequestTarget,
    pub progress: Progress,
}

#[derive(Default)]
pub struct Progress {
    user: Option<Arc<str>>,
    session: Option<Arc<RoleSession>>,
    /// A management request's event, and the client that carries it.
    management: Option<Box<(Event, Client)>>,
    is_recorded: bool,
}

impl AuditedRequest<'_> {
    /// Notes the caller. For a management request, returns the client to use.
    pub fn begin(&mut self, caller: &Caller<'_>, body: &[u8], client: &Client) -> Option<Client> {
        self.progress.user = caller.signer.as_ref().map(|signer| signer.user.clone());
        self.progress.session = caller.signer.as_ref().and_then(|signer| signer.session.clone());
        if self.operation.class() != Class::Manages {
            let selection = self.audit.selection.borrow();
            if !selection.is_empty() {
                self.target.audited.get_or_init(|| Arc::clone(&selection));
            }
            return None;
        }
        let mut event = self.event();
        let parameters = parameters(body);
        add_tables(&mut event, &parameters);
        let bucket = parameters
            .get("S3BucketSource")
            .and_then(Value::as_object)
            .unwrap_or(&parameters)
            .get("S3Bucket");
        if let Some(bucket) = bucket.and_then(Value::as_str) {
            event.add_resource("bucket", bucket);
        }
        for (mut name, value) in parameters {
            if let Some(initial) = name.get_mut(..1) {
                initial.make_ascii_lowercase();
            }
            event.add_parameter(&name, value);
        }
        let client = audit::on_behalf(client, event.clone().encode());
        self.progress.management = Some(Box::new((event, client.clone())));
        Some(client)
    }

    pub async fn end(&mut self, body: &[u8], error: Option<&ApiError>) {
        if let Some((event, _)) =
            self.progress.management.as_deref_mut().filter(|_| self.target.is_forwarded.get())
        {
            event.add_parameter("forwardedTo", claimed_region(self.head));
        }
        let is_denial =
            |error: &&ApiError| matches!(error.kind, ErrorKind::AccessDenied | ErrorKind::Authentication(_));
        if let Some(denial) = error.filter(is_denial) {
            self.record_denial(denial, body);
        } else if let Some((event, client)) = self.progress.management.as_deref().filter(|_| error.is_none())
        {
            let store = || async {
                audit::append(&client.within(APPEND_TIMEOUT), vec![event.clone().encode()]).await
            };
            if !audit::is_recorded(client) && Box::pin(store()).await.is_err() {
                self.audit.queue.push(event.clone());
            }
        } else {
            self.record(error.map(|error| (error.kind.name(), error.message.as_str())));
        }
        self.progress.is_recorded = true;
    }

    /// Records a failed management request, or the data events of an item request.
    fn record(&self, error: Option<(&'static str, &str)>) {
        for denial in self.target.denials.borrow().iter() {
            self.record_denial(denial, b"");
        }
        if let Some(((event, _), (code, message))) = self.progress.management.as_deref().zip(error) {
            let mut event = event.clone();
            event.set_error(Outcome::Failure, code, Some(message));
            return self.audit.queue.push(event);
        }
        let selection = self.audit.selection.borrow();
        if selection.is_empty() || self.category() != Category::Data {
            return;
        }
        let is_write = self.operation.class() == Class::WritesItems || self.target.writes.get();
        // The message may quote items.
        let tables = self.target.tables.borrow();
        let code = error.map(|(code, _)| code);
        for (index, table) in tables.iter().enumerate() {
            if selection.includes(&table.name, is_write)
                && tables[..index].iter().all(|other| other.id != table.id)
            {
                let keys = self.target.keys.borrow();
                // A request that is retried internally notes its keys again.
                let keys: HashSet<&Value> =
                    keys.iter().filter(|(id, _)| *id == table.id).map(|(_, key)| key).collect();
                for key in keys.iter().copied().map(Some).chain(keys.is_empty().then_some(None)) {
                    self.audit.queue.record(
                        Trail::Data,
                        self.progress.user.as_deref(),
                        (self.key(), table.id, code, key),
                        || {
                            let mut event = self.event();
                            event.add_resource("table", &table.name);
                            event.add_parameter("tableName", table.name.as_str());
                            if let Some(key) = key {
                                event.add_parameter("key", key.clone());
                            }
                            if let Some(code) = code {
                                event.set_error(Outcome::Failure, code, None);
                            }
                            event
                        },
                    );
                }
            }
        }
    }

    fn record_denial(&self, error: &ApiError, body: &[u8]) {
        // The message for a wrong signature may quote headers, among them a session token.
        let message = Some(error.message.as_str()).filter(|_| error.kind == ErrorKind::AccessDenied);
        self.audit.queue.record(
            Trail::Rejected,
            self.progress.user.as_deref(),
            (self.key(), self.key_id(), error.kind.name(), message),
            || {
                let management = self.progress.management.as_deref();
                let mut event = management.map_or_else(|| self.event(), |(event, _)| event.clone());
                match message.and_then(table_in_arn) {
                    Some(table) => event.add_resource("table", table),
                    None => add_tables(&mut event, &parameters(body)),
                }
                event.set_error(Outcome::Denied, error.kind.name(), message);
                event
            },
        );
    }

    /// What merged requests have in common.
    fn key(&self) -> impl std::hash::Hash {
        let subject = self.progress.session.as_ref().map(|one| (&one.identity.issuer, &one.identity.subject));
        (
            self.operation.name(),
            self.progress.user.as_deref(),
            subject,
            self.address.map(|address| address.ip()),
        )
    }

    fn key_id(&self) -> Option<String> {
        let id = SignedRequest::read(self.head).ok()?.access_key_id().to_owned();
        Some(id).filter(|id| id.len() <= KEY_ID_BYTES_MAX)
    }

    fn category(&self) -> Category {
        match self.operation.class() {
            Class::ReadsItems | Class::WritesItems | Class::Statements | Class::SeeksStream => Category::Data,
            Class::ReadsSettings | Class::Manages => Category::Management,
        }
    }

    fn event(&self) -> Event {
        let sender = self.progress.user.as_deref().map_or_else(
            || Identity::unknown(None),
            |user| identity_of(user, self.progress.session.as_deref()),
        );
        let sender = Identity { access_key_id: self.key_id(), ..sender };
        Event {
            event_category: self.category(),
            user_agent: self.head.text("user-agent").map(str::to_owned),
            request_id: Some(String::from_utf8_lossy(self.id).into_owned()),
            ..Event::new(now_ms(), Source::Http, self.operation.name(), sender, self.address)
        }
    }
}

impl Drop for AuditedRequest<'_> {
    fn drop(&mut self) {
        if !self.progress.is_recorded {
            self.record(Some((
                "RequestCancelled",
                "the client disconnected; the request may have taken effect",
            )));
        }
    }
}

/// The fields of a body that is short enough to parse on the worker.
fn parameters(body: &[u8]) -> Map<String, Value> {
    if body.len() > INLINE_BYTES_MAX {
        return Map::new();
    }
    let text = String::from_utf8_lossy(body);
    let fields = Raw::new(&text).and_then(Raw::members).unwrap_or_default();
    // `Value` rejects some valid JSON, which must not hide the other fields.
    let parse = |raw: Raw<'_>| evenkeel_json::from_str(raw.get()).unwrap_or_else(|_| raw.get().into());
    fields.into_iter().map(|(name, raw)| (name, parse(raw))).collect()
}

/// Adds the tables that a request names, by name or in an ARN.
fn add_tables(event: &mut Event, parameters: &Map<String, Value>) {
    let names = [
        "TableName",
        "TableArn",
        "ResourceArn",
        "BackupArn",
        "SourceTableName",
        "SourceTableArn",
        "TargetTableName",
    ];
    let imported = parameters.get("TableCreationParameters").map(|table| &table["TableName"]);
    for text in
        names.into_iter().filter_map(|name| parameters.get(name)).chain(imported).filter_map(Value::as_str)
    {
        event.add_resource("table", table_in_arn(text).unwrap_or(text));
    }
}

/// The table of the first ARN in a text.
fn table_in_arn(text: &str) -> Option<&str> {
    text.split_once(":table/")?.1.split(['/', ' ']).next()
}
