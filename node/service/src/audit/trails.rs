//! Moves events from a shard's queue to the catalogue, and from there to the archive and to readers.

use super::{Auditor, decode_event, invalid, reporter};
use crate::response::{Response, reply};
use crate::session::Session;
use evenkeel_archive::StoreProxy;
use evenkeel_audit::{BATCH_BYTES_MAX, BATCH_EVENTS_MAX, Event, ObjectName, Source, Trail};
use evenkeel_control::Control;
use evenkeel_host::{Disk, ObjectError, Runtime};
use evenkeel_partition::Job;
use evenkeel_wire::message::{AppendAudit, ArchivedAuditPart, AuditAck, AuditPage, ReadAudit};
use evenkeel_wire::{BODY_BYTES_MAX, Frame, Kind, decode};
use std::rc::Rc;
use std::time::Duration;

/// How long a stopping shard tries to deliver its events.
const FLUSH_TIMEOUT: Duration = Duration::from_millis(500);
/// How long a response waits for its event to be stored.
const STORE_TIMEOUT: Duration = Duration::from_secs(2);
/// How often the leader records what its quotas have dropped.
const DROP_REPORT_INTERVAL: Duration = Duration::from_secs(10);
/// Longest interval between uploads, in which a trail must not outgrow the catalogue.
const UPLOAD_INTERVAL_MAX: Duration = Duration::from_secs(10);

impl<D: Disk, R: Runtime> Auditor<D, R> {
    /// Delivers this shard's events as they arrive. Never returns.
    pub(crate) async fn keep_delivering_audit(self: &Rc<Self>) {
        loop {
            self.queue.filled().await;
            self.context.runtime.sleep(self.deliver_audit().await).await;
        }
    }

    /// Delivers the remaining events before a shutdown.
    pub async fn flush_audit(self: &Rc<Self>) {
        self.report_drops();
        self.context.runtime.within(FLUSH_TIMEOUT, self.deliver_audit()).await;
    }

    async fn deliver_audit(self: &Rc<Self>) -> Duration {
        self.queue.deliver(self.context.now_ms(), |events| self.send_events(events)).await
    }

    /// Stores an event now, or queues it if the catalogue is unavailable.
    pub(super) async fn store_event(self: &Rc<Self>, event: Event) {
        let sent = Box::pin(self.send_events(vec![event.clone().encode()]));
        if self.context.runtime.within(STORE_TIMEOUT, sent).await.flatten().is_none() {
            self.queue.push(event);
        }
    }

    /// Returns the leader's backlog if it has stored the events.
    async fn send_events(self: &Rc<Self>, events: Vec<String>) -> Option<u64> {
        let mut leader = self.leader.get();
        let response = self.context.call_leader(&mut leader, &AppendAudit { events }, Kind::AuditAck).await;
        self.leader.set(leader);
        Some(decode::<AuditAck>(&response?).ok()?.backlog_ms.into())
    }

    pub(crate) async fn append_audit(self: &Rc<Self>, session: &Session, frame: &Frame) -> Response {
        let lines = &decode::<AppendAudit>(frame)?.events;
        let control = self.control.get()?;
        if lines.len() > BATCH_EVENTS_MAX
            || lines.iter().map(|line| line.len()).sum::<usize>() > BATCH_BYTES_MAX
        {
            return Err(invalid(format!(
                "a batch is limited to {BATCH_EVENTS_MAX} events and {BATCH_BYTES_MAX} bytes"
            )));
        }
        // Catalogue entries may use the reserve that is kept for deleting tables. A flood would exhaust it.
        if self.context.shard.is_disk_full() {
            return Err(invalid("the disk of the catalogue's leader is full"));
        }
        let mut events = Vec::new();
        let reporter = reporter(session);
        for line in lines.iter() {
            let mut event = Event { reported_by: Some(reporter.clone()), ..decode_event(line)? };
            // A command reports only its own actions.
            if event.event_source == Source::Native
                && !session.principal.is_node
                && !session.principal.is_metadata
            {
                let Event { user_identity, address, request_id, .. } = self.event(session, frame);
                event = Event { user_identity, address, request_id, ..event };
            }
            if self.admit_event(&event, line.len()) {
                events.push(event);
            }
            self.context.runtime.yield_if_due().await;
        }
        let reports = events.iter().filter(|event| event.event_source == Source::Audit);
        let dropped = reports.map(|event| event.event_count).fold(0, u64::saturating_add);
        control.append_audit(events).await?;
        self.context.counts.audit_dropped.update(|count| count.saturating_add(dropped));
        // Large events count by their size.
        let cost = lines.len().max(frame.body.len() / 1024);
        let backlog_ms = self.budget.borrow_mut().charge(self.context.runtime.now_ns() / 1_000_000, cost);
        Ok(reply(&frame.header, &AuditAck { backlog_ms }))
    }

    /// Applies the sender's quota, unless the archive keeps what the catalogue trims.
    fn admit_event(self: &Rc<Self>, event: &Event, bytes: usize) -> bool {
        let is_report_due = self.quotas.borrow().has_drops();
        let now_ms = self.context.runtime.now_ns() / 1_000_000;
        let is_admitted = self.context.archive.store_proxy().is_some()
            || self.quotas.borrow_mut().admit(now_ms, event, bytes);
        if !is_admitted && !is_report_due {
            let auditor = Rc::downgrade(self);
            let runtime = self.context.runtime.clone();
            self.context.runtime.spawn(async move {
                runtime.sleep(DROP_REPORT_INTERVAL).await;
                if let Some(auditor) = auditor.upgrade() {
                    auditor.report_drops();
                }
            });
        }
        is_admitted
    }

    fn report_drops(&self) {
        let reports = self.quotas.borrow_mut().take_drops(self.context.now_ms());
        for event in reports {
            self.queue.push(event);
        }
    }

    pub(crate) async fn read_audit(&self, frame: &Frame) -> Response {
        let request = decode::<ReadAudit>(frame)?;
        let control = self.control.get()?;
        let trail =
            *Trail::ALL.get(usize::from(request.trail)).ok_or_else(|| invalid("unknown audit trail"))?;
        let folder = trail.folder(self.context.identity.cluster);
        let store = self.context.archive.store_proxy();
        let failed =
            |error: ObjectError| invalid(format!("cannot read the audit log in the archive: {error}"));
        let text = |text| AuditPage { text, ..AuditPage::default() };
        let page = match (&request.part, &store) {
            (ArchivedAuditPart::Head, _) => text(control.audit_head(trail).await?.encode()),
            (ArchivedAuditPart::Events(after), _) => control.audit_events(trail, after.into()).await?,
            (_, None) => return Err(invalid("the catalogue's leader has no [archive] section")),
            (ArchivedAuditPart::Names(after), Some(store)) => {
                let after = if after.is_empty() { String::new() } else { format!("{folder}{after}") };
                let objects = store.list(folder.clone(), after).await.map_err(failed)?.objects;
                text(
                    objects
                        .iter()
                        .filter_map(|object| Some(format!("{}\n", object.name.strip_prefix(&folder)?)))
                        .collect(),
                )
            }
            (ArchivedAuditPart::Object(name), Some(store)) => {
                let name =
                    ObjectName::parse(name).ok_or_else(|| invalid("not the name of an audit object"))?;
                let mut content = store.get(format!("{folder}{name}")).await.map_err(failed)?;
                // Only a damaged object is this long, and each of its bytes may become three.
                content.truncate(BODY_BYTES_MAX / 4);
                text(String::from_utf8_lossy(&content).into_owned())
            }
        };
        Ok(reply(&frame.header, &AuditPage { has_archive: store.is_some(), ..page }))
    }

    /// Copies new events to the archive whenever this shard leads the catalogue.
    pub(crate) async fn keep_archiving_audit(&self) {
        let Some(interval) = self.context.archive.upload_interval() else { return };
        let retry = self.context.shard.health().retry(Job::Archive, None);
        loop {
            self.context.runtime.until_round(interval.min(UPLOAD_INTERVAL_MAX)).await;
            let mut result = Ok(());
            if let Some((control, store)) = self.control.get().ok().zip(self.context.archive.store_proxy()) {
                for trail in Trail::ALL {
                    result = result.and(self.upload_trail(&control, &store, trail).await);
                }
            }
            retry.record(&result.map_err(|error| format!("uploading the audit log: {error}")));
        }
    }

    /// After a catalogue error, the next round or the next leader continues.
    async fn upload_trail(
        &self,
        control: &Control,
        store: &StoreProxy,
        trail: Trail,
    ) -> Result<(), ObjectError> {
        let Ok(mut head) = control.audit_head(trail).await else { return Ok(()) };
        while head.archived < head.last
            && let Ok(AuditPage { text, first, last, .. }) = control.audit_events(trail, head.archived).await
            && last > head.archived
        {
            let name = ObjectName { first, last, written_ms: self.context.now_ms() };
            store.put(format!("{}{name}", trail.folder(self.context.identity.cluster)), text.into()).await?;
            if first > head.archived + 1 {
                let events = first - head.archived - 1;
                tracing::warn!(%trail, events, "audit events were trimmed before they could be archived");
            }
            if control.set_audit_archived(trail, last).await.is_err() {
                break;
            }
            head.archived = last;
        }
        Ok(())
    }
}
