//! Keeps a recovery within one history. Disks that were rolled back or copied use slots and ids again, so the archive of
//! another history would replace their items with unrelated ones.

use super::ranges::{Overlay, Source, choose};
use super::scan::{Scanner, Subject};
use super::survivors::Replica;
use super::unreadable_archive;
use crate::archive::{Archive, Catalogue};
use crate::error::{CommandError, failure};
use evenkeel_archive::names::Folder;
use evenkeel_archive::timelines::timelines_of;
use evenkeel_archive::{Item, RebuildError, RebuildLimit, RebuildRequest, plan, visit_entries};
use evenkeel_model::catalogue::security_key;
use evenkeel_model::catalogue::timelines::{LINEAGE_SETTING, Lineage};
use evenkeel_model::{Slot, Timestamp};
use evenkeel_storage::wal::record::RecordView;
use evenkeel_storage::{PayloadView, Position};
use std::rc::Rc;

/// Fails if the surviving replicas of the catalogue name another timeline than the one that is read.
pub async fn check_timeline(scanner: &Scanner, replicas: &[Rc<Replica>]) -> Result<(), CommandError> {
    let Some(archive) = &scanner.archive else { return Ok(()) };
    let sources = choose(replicas, &[], &[]).remove(0).sources;
    if sources.is_empty() || timelines_of(&archive.store, archive.cluster).await?.len() == 1 {
        return Ok(());
    }
    let key = security_key(LINEAGE_SETTING);
    let after_key = [&key[..], &[0]].concat();
    let mut catalogue = Catalogue::default();
    let mut add =
        async |key: &[u8], image: &[u8]| Ok(catalogue.add(&Item { key: key.into(), image: image.into() })?);
    scanner.rows(Subject::Catalogue, &sources, (&key, Some(&after_key)), &Overlay::new(), &mut add).await?;
    let written = Lineage::of(archive.cluster, catalogue.security.first())?.current.id;
    if written == archive.timeline.id {
        return Ok(());
    }
    Err(failure!(
        "timeline {} holds another history than the survivors; give --timeline {written}, which they have written",
        archive.timeline.id
    ))
}

/// Fails if the archive has another entry than a survivor has applied. That shows a rollback which no timeline records yet.
pub async fn check_entries(
    scanner: &Scanner,
    archived: &[Source],
    replicas: &[Rc<Replica>],
) -> Result<(), CommandError> {
    let Some(archive) = &scanner.archive else { return Ok(()) };
    for source in archived {
        let intact = replicas
            .iter()
            .filter(|replica| replica.row.id == source.row.id && replica.log.missing.is_none());
        let newest = intact.map(|replica| replica.log.applied).max_by_key(|applied| applied.slot);
        let Some(applied) = newest.filter(|applied| Slot(0) < applied.slot) else { continue };
        let found = match archived_entry(archive, source, applied.slot).await {
            // The scan reports that, if it needs the object.
            Err(RebuildError::Missing(_) | RebuildError::Corrupt { .. }) => None,
            found => found.map_err(unreadable_archive)?,
        };
        if found.is_some_and(|found| found != applied) {
            return Err(failure!(
                "timeline {} holds another history than the survivors: it has another entry in slot {} of partition {}; \
                 omit --config to recover without the archive",
                archive.timeline.id,
                applied.slot,
                source.row.id
            ));
        }
    }
    Ok(())
}

/// The archive's entry in a slot, if it has one.
async fn archived_entry(
    archive: &Archive,
    source: &Source,
    slot: Slot,
) -> Result<Option<Position>, RebuildError> {
    if slot >= source.end.slot {
        return Ok((slot == source.end.slot).then_some(source.end));
    }
    let folder = Folder { cluster: archive.timeline.id, table: source.row.table, partition: source.row.id };
    let mut plan = plan(&archive.store, &RebuildRequest::all(folder, RebuildLimit::Slot(slot))).await?;
    let mut found = (plan.end.slot == slot).then_some(plan.end);
    plan.chain.retain(|(_, log)| (log.first..=log.last).contains(&slot));
    let mut visit = |record: &RecordView<'_>, _: &PayloadView<'_>| {
        if record.header.slot == slot {
            found = Some(Position { slot, checksum: record.checksum });
        }
    };
    visit_entries(&archive.store, &plan, Timestamp(0), &mut visit).await?;
    Ok(found)
}
