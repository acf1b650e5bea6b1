//! The audit trails in the catalogue.
//!
//! | pk | sk | `text` |
//! |---|---|---|
//! | `audit` | trail | its [`Head`] |
//! | `audit` | trail, `/`, number of the row's last event in 20 digits | lines |
//!
//! The entry that appends events also updates the head and deletes the oldest rows, so a trail is always bounded. A
//! request that runs in [`Catalogue::audited`] gets its event into the entry of its change, whichever rows that writes.

use super::tokens::tokens_prefix;
use super::{Catalogue, PendingEvent, ProposedHead, RowChange, Tenure};
use crate::error::ControlError;
use evenkeel_audit::{Event, Head, Identity, Trail};
use evenkeel_host::Runtime;
use evenkeel_model::catalogue::global::global_tables_prefix;
use evenkeel_model::catalogue::{RowError, origins_prefix, partitions_prefix, sequence_key, told_prefix};
use evenkeel_model::key::encode_key;
use evenkeel_model::{AttributeValue, Attributes, KeyValue, encode_item};
use evenkeel_partition::RangeRequest;
use evenkeel_wire::message::AuditPage;
use std::cell::RefCell;
use std::future::poll_fn;
use std::pin::pin;
use std::rc::Rc;
use tokio::sync::MutexGuard;

/// The size of each trail's events in the catalogue.
pub const TRAIL_BYTES_MAX: u64 = 16 << 20;
/// Bytes per read, and so per archive object.
const PAGE_BYTES: u64 = 512 << 10;
const AUDIT: &str = "audit";

impl Catalogue {
    /// See [`crate::Control::audited`].
    pub async fn audited<T>(&self, event: Event, request: impl Future<Output = T>) -> (T, Option<Event>) {
        let pending = Rc::new(RefCell::new(Some(event)));
        let current = &self.trails.current;
        let mut request = pin!(request);
        let scoped = poll_fn(|context| {
            let outer = current.replace(Some(Rc::clone(&pending)));
            let polled = request.as_mut().poll(context);
            current.replace(outer);
            polled
        });
        (scoped.await, pending.take())
    }

    pub async fn append_audit(&self, mut events: Vec<Event>) -> Result<(), ControlError> {
        let tenure = self.tenure()?;
        for trail in Trail::ALL {
            let events: Vec<Event> = events.extract_if(.., |event| event.trail() == trail).collect();
            if !events.is_empty() {
                self.append(tenure, trail, events, Vec::new()).await?;
            }
        }
        Ok(())
    }

    pub async fn audit_events(&self, trail: Trail, after: u64) -> Result<AuditPage, ControlError> {
        let rows = self.event_rows(trail, after, PAGE_BYTES).await?;
        let first =
            rows.first().map_or(0, |(last, text)| last.saturating_sub(text.lines().count() as u64) + 1);
        let last = rows.last().map_or(0, |(last, _)| *last);
        Ok(AuditPage {
            text: rows.into_iter().map(|(_, text)| text).collect(),
            first,
            last,
            has_archive: false,
        })
    }

    pub async fn set_audit_archived(&self, trail: Trail, last: u64) -> Result<(), ControlError> {
        let tenure = self.tenure()?;
        let (writer, head) = self.lock_trail(tenure, trail).await?;
        let head = Head { archived: head.archived.max(last), ..head };
        self.commit(tenure, trail, writer, head, Vec::new()).await
    }

    /// Who sent the running request, until its first change.
    pub(crate) fn sender(&self) -> Option<Identity> {
        self.trails.current.borrow().as_ref()?.borrow().as_ref().map(|event| event.user_identity.clone())
    }

    /// The running request's event, if a write of this key is the change that it asks for. Ids and partition rows are
    /// written before a table's commit point, and that of a global table may be in another region.
    pub(super) fn event_for(&self, key: &[u8]) -> Option<(PendingEvent, Event)> {
        let pending = self.trails.current.borrow().clone()?;
        let internal = [
            sequence_key(),
            partitions_prefix(),
            origins_prefix(),
            told_prefix(),
            global_tables_prefix(),
            tokens_prefix(),
        ];
        if internal.iter().any(|prefix| key.starts_with(prefix)) {
            return None;
        }
        let event = pending.borrow().clone()?;
        Some((pending, event))
    }

    /// Writes or deletes rows atomically, together with the running request's event and token.
    pub(crate) async fn write_all(&self, tenure: Tenure, changes: &[RowChange]) -> Result<(), ControlError> {
        let token = Box::pin(self.take_token_row(changes)).await?;
        let with_token = token.map(|row| [changes, &[row]].concat());
        let changes = with_token.as_deref().unwrap_or(changes);
        // A table's row follows those of its indexes.
        let audited = changes.iter().rev().find_map(|change| Some((change, self.event_for(&change.0)?)));
        let Some(((key, new), (pending, mut event))) = audited else {
            return Ok(self.partition.write_pipelined(changes, tenure.0, Box::new(|| ())).await?);
        };
        let attributes = |stored: Option<&[u8]>| {
            stored.and_then(|stored| self.decode(key, stored, |row| Ok(row.clone())).ok()).unwrap_or_default()
        };
        event.add_change(&attributes(self.partition.get(key).await?.as_deref()), &attributes(new.as_deref()));
        Box::pin(self.append(tenure, Trail::Management, vec![event], changes.to_vec())).await?;
        pending.take();
        Ok(())
    }

    async fn append(
        &self,
        tenure: Tenure,
        trail: Trail,
        events: Vec<Event>,
        mut changes: Vec<RowChange>,
    ) -> Result<(), ControlError> {
        let (writer, mut head) = self.lock_trail(tenure, trail).await?;
        let mut lines = String::new();
        for event in events {
            lines += &head.append(trail, &event.encode());
            self.runtime.yield_if_due().await;
        }
        while head.bytes > TRAIL_BYTES_MAX {
            // An unreadable old row must not block changes. A later append trims it.
            let oldest =
                self.event_rows(trail, head.trimmed, PAGE_BYTES.min(head.bytes - TRAIL_BYTES_MAX)).await;
            let Some(oldest) = oldest.ok().filter(|rows| !rows.is_empty()) else { break };
            for (last, text) in oldest {
                changes.push((key(&row_name(trail, last)), None));
                (head.trimmed, head.bytes) = (last, head.bytes.saturating_sub(text.len() as u64));
            }
        }
        changes.push(put(&row_name(trail, head.last), lines));
        self.commit(tenure, trail, writer, head, changes).await
    }

    async fn lock_trail(
        &self,
        tenure: Tenure,
        trail: Trail,
    ) -> Result<(MutexGuard<'_, ProposedHead>, Head), ControlError> {
        let writer = self.trails.writers[trail as usize].lock().await;
        let head = match &*writer {
            Some((proposed_in, head)) if *proposed_in == tenure => head.clone(),
            _ => self.head(trail).await?,
        };
        Ok((writer, head))
    }

    /// Writes the changes and the trail's new head in one entry.
    async fn commit(
        &self,
        tenure: Tenure,
        trail: Trail,
        mut writer: MutexGuard<'_, ProposedHead>,
        head: Head,
        mut changes: Vec<RowChange>,
    ) -> Result<(), ControlError> {
        changes.push(put(&trail.to_string(), head.encode()));
        let unlock = Box::new(move || {
            *writer = Some((tenure, head));
            drop(writer);
        });
        Ok(self.partition.write_pipelined(&changes, tenure.0, unlock).await?)
    }

    pub async fn head(&self, trail: Trail) -> Result<Head, ControlError> {
        let parse = |row: &Attributes| Head::decode(text(row, "text")?).ok_or(RowError { attribute: "text" });
        Ok(self.row(&key(&trail.to_string()), parse).await?.unwrap_or_default())
    }

    /// The last event and the lines of each row after an event.
    async fn event_rows(
        &self,
        trail: Trail,
        after: u64,
        bytes: u64,
    ) -> Result<Vec<(u64, String)>, ControlError> {
        let [lower, upper] = [after.saturating_add(1), u64::MAX].map(|last| key(&row_name(trail, last)));
        let request =
            RangeRequest { lower: &lower, upper: Some(&upper), bytes_max: bytes as _, ..RangeRequest::all() };
        let parse = |row: &Attributes| {
            let last = text(row, "sk")?.split_once('/').and_then(|(_, last)| last.parse().ok());
            Ok((last.ok_or(RowError { attribute: "sk" })?, text(row, "text")?.to_owned()))
        };
        let page = self.partition.range(request).await?;
        page.items.iter().map(|(key, stored)| self.decode(key, stored, parse)).collect()
    }
}

fn row_name(trail: Trail, last: u64) -> String {
    format!("{trail}/{last:020}")
}

fn key(name: &str) -> Vec<u8> {
    encode_key(&KeyValue::S(AUDIT.to_owned()), Some(&KeyValue::S(name.to_owned())))
}

fn put(name: &str, text: String) -> RowChange {
    let pairs = [("pk", AUDIT.to_owned()), ("sk", name.to_owned()), ("text", text)];
    let row: Attributes = pairs.into_iter().map(|(name, value)| (name, AttributeValue::S(value))).collect();
    (key(name), Some(encode_item(&row)))
}

fn text<'a>(row: &'a Attributes, attribute: &'static str) -> Result<&'a str, RowError> {
    match row.get(attribute) {
        Some(AttributeValue::S(text)) => Ok(text),
        _ => Err(RowError { attribute }),
    }
}
