//! Range reads. After a split the children are read in sequence, so a client with a stale route still sees one
//! partition.

use super::items::Items;
use crate::access::hide_rows;
use crate::budget::Permit;
use crate::context::ShardContext;
use crate::forwarding;
use crate::item_request::leader_timeout;
use crate::limits::{CONTINUED_PAGE_BYTES_MAX, PAGE_ITEMS_MAX};
use crate::mutants::RANGE_ENDS_AT_SPLIT;
use crate::response::{Rejection, Response, bad_program, reply_to_read};
use crate::session::Session;
use evenkeel_admission::AccessKind;
use evenkeel_expression::{ConditionView, SelectionView};
use evenkeel_host::containment::{Panicked, contain};
use evenkeel_host::{Disk, Runtime};
use evenkeel_model::limits::PAGE_BYTES_MAX;
use evenkeel_model::units::read_units;
use evenkeel_model::{Generation, PartitionId};
use evenkeel_partition::{Page, Partition, RangeRequest, ReadError};
use evenkeel_wire::message::{self, ArchivedRange, Range, Row};
use evenkeel_wire::{Cause, Frame, FrameHeader, decode};
use std::rc::Rc;
use std::time::Duration;

/// A page that is read from one partition after the other.
struct Span<'a> {
    request: RangeRequest<'a>,
    /// What has been read so far.
    page: Option<Page>,
}

impl<D: Disk, R: Runtime> Items<D, R> {
    pub(super) async fn range(&self, session: &Session, frame: &Frame, permit: &Permit) -> Response {
        let range = decode::<Range>(frame)?;
        let read = async |owner: &Partition<D, R>, request: RangeRequest<'_>| {
            if range.consistent { owner.range(request).await } else { owner.range_eventual(request).await }
        };
        self.span(session, frame, range, permit, read).await
    }

    /// Responds with a page of a range.
    pub(super) async fn span(
        &self,
        session: &Session,
        frame: &Frame,
        range: &ArchivedRange<'_>,
        permit: &Permit,
        read: impl AsyncFn(&Partition<D, R>, RangeRequest<'_>) -> Result<Page, ReadError>,
    ) -> Response {
        self.context.shard.take_turn_for_program(frame.body.len()).await;
        let id = (&range.partition).into();
        let generation = (&range.generation).into();
        let header = &frame.header;
        let selection = SelectionView::check(range.hint(frame)).map_err(bad_program)?;
        self.context.counts.count_access(id);
        let request = range_request(range)?;
        let mut next = owners(&self.context, id, generation, &request)?;
        let first = next.last().expect("there is one, or an error");
        self.context.begin_operation(first)?;
        // Otherwise the permission to query a table's indexes would reveal what needs `SearchVectors`.
        if first.vectors().index().is_some() && session.user().is_some() {
            return Err(Rejection::new(Cause::Invalid, "a vector index cannot be queried or scanned"));
        }
        let charge = self
            .admission
            .admit(session, first, AccessKind::Read, read_units(0, range.consistent), None)
            .await?;
        let now_ns = self.context.runtime.now_ns();
        let is_stale = !range.consistent && next.iter().any(|owner| self.check_stale(owner, now_ns));
        let mut page = loop {
            let bytes_max = request.bytes_max.min(permit.page_bytes_max().unwrap_or(usize::MAX));
            let permitted = RangeRequest { bytes_max, ..request.clone() };
            let page = self.read_page(session, header, range, permitted, next, &read).await?;
            // Where a page ends must not depend on the load.
            if bytes_max < request.bytes_max && page.more && page.scanned < request.items_max {
                drop(page);
                permit.grow(&self.context, header).await?;
                next = owners(&self.context, id, generation, &request)?;
                continue;
            }
            permit.record_items(page.scanned_bytes);
            break page;
        };
        if let Some(charge) = charge {
            // What follows the last item is read next.
            let key = page.last.as_deref().unwrap_or(&range.lower);
            charge.settle(key, read_units(page.scanned_bytes, range.consistent));
        }
        if selection.is_count() {
            let count = std::mem::take(&mut page.items).len() as u32;
            return Ok(reply_to_read(header, &message::CountedPage { page: answer(&page), count }, is_stale));
        }
        self.select(selection, &mut page).await?;
        Ok(reply_to_read(header, &answer(&page), is_stale))
    }

    /// Reads from one partition after the other, starting with the last of `next`.
    async fn read_page(
        &self,
        session: &Session,
        header: &FrameHeader,
        range: &ArchivedRange<'_>,
        request: RangeRequest<'_>,
        mut next: Vec<Rc<Partition<D, R>>>,
        read: &impl AsyncFn(&Partition<D, R>, RangeRequest<'_>) -> Result<Page, ReadError>,
    ) -> Result<Page, Rejection> {
        let id = (&range.partition).into();
        let generation = (&range.generation).into();
        let max_wait = || if range.consistent { leader_timeout(header) } else { Duration::ZERO };
        let mut span = Span { request, page: None };
        while let Some(owner) = next.pop() {
            let Some(rest) = span.rest() else {
                if !self.context.runtime.mutant_enabled(RANGE_ENDS_AT_SPLIT) {
                    span.end_early();
                }
                break;
            };
            let ask = async |owner: &Partition<D, R>| read(owner, rest.clone()).await;
            let found = self.context.ask(&owner, max_wait, ask).await;
            let added = match found.map_err(|rejection| self.context.add_route(&owner, rejection)) {
                Ok(Some(page)) => {
                    span.add(page);
                    Ok(())
                }
                Ok(None) => {
                    let children =
                        owners(&self.context, owner.row().id, owner.row().generation, &span.request);
                    children.map(|children| next.extend(children))
                }
                Err(error) => Err(error),
            };
            if let Err(error) = added {
                span.stop_at(error)?;
                break;
            }
        }
        let mut page = span.page.ok_or_else(|| self.context.missing(id, generation))?;
        if id == PartitionId::CATALOGUE {
            hide_rows(&self.context, session, &mut page);
        }
        Ok(page)
    }

    /// Reduces items to the needed parts.
    async fn select(&self, selection: SelectionView<'_>, page: &mut Page) -> Result<(), Panicked> {
        for (_, item) in &mut page.items {
            let selected = contain(|| selection.apply(item))?;
            if selected.len() < item.len() {
                *item = Rc::from(selected);
                self.context.runtime.yield_if_due().await;
            }
        }
        Ok(())
    }
}

/// The replicas that serve a range, in reverse read order.
fn owners<D: Disk, R: Runtime>(
    context: &ShardContext<D, R>,
    id: PartitionId,
    generation: Generation,
    request: &RangeRequest<'_>,
) -> Result<Vec<Rc<Partition<D, R>>>, Rejection> {
    let owners =
        forwarding::owners(&context.shard, &context.runtime, id, generation, request.lower, request.upper);
    let mut owners = owners.ok_or_else(|| context.missing(id, generation))?;
    if !request.reverse {
        owners.reverse();
    }
    Ok(owners)
}

impl<'a> Span<'a> {
    /// The request for the next partition; `None` if the page is full.
    fn rest(&self) -> Option<RangeRequest<'a>> {
        let Some(page) = &self.page else { return Some(self.request.clone()) };
        let items_max = self.request.items_max.saturating_sub(page.scanned);
        let bytes_max = (self.request.bytes_max as u64).saturating_sub(page.scanned_bytes) as usize;
        let bytes: usize = page.items.iter().map(|(key, item)| key.len() + item.len()).sum();
        let is_full = page.more || items_max == 0 || bytes_max == 0 || bytes > CONTINUED_PAGE_BYTES_MAX;
        (!is_full).then(|| RangeRequest { items_max, bytes_max, ..self.request.clone() })
    }

    fn add(&mut self, next: Page) {
        let Some(page) = &mut self.page else {
            self.page = Some(next);
            return;
        };
        assert!(!page.more, "a page omits no keys between two partitions");
        page.applied = page.applied.min(next.applied);
        page.items.extend(next.items);
        page.more = next.more;
        page.scanned += next.scanned;
        page.scanned_bytes += next.scanned_bytes;
        page.last = next.last.or(page.last.take());
    }

    /// Ends the page; other partitions may hold more of the range.
    fn end_early(&mut self) {
        if let Some(page) = &mut self.page {
            page.more = true;
        }
    }

    /// Handles a rejection by the next partition. If it is served elsewhere, the page ends before it.
    ///
    /// # Errors
    /// If the client would have no key to resume from.
    fn stop_at(&mut self, error: Rejection) -> Result<(), Rejection> {
        match &self.page {
            Some(page) if error.is_redirect() && page.last.is_some() => {
                self.end_early();
                Ok(())
            }
            // The next partition's leader may not lead the previous one, and would redirect the request back.
            Some(_) if error.is_redirect() => {
                let text =
                    "the partition was split and the range now spans several partitions; look it up again";
                Err(Rejection::new(Cause::WrongPartition, text))
            }
            _ => Err(error),
        }
    }
}

fn answer(page: &Page) -> message::Page<'_> {
    message::Page {
        applied: page.applied,
        more: page.more,
        scanned: u32::try_from(page.scanned).expect("a page has at most 2^32 items"),
        scanned_bytes: page.scanned_bytes,
        last: page.last.as_deref(),
        rows: page.items.iter().map(|(key, item)| Row { key, item }).collect(),
    }
}

fn range_request<'a>(range: &'a ArchivedRange<'_>) -> Result<RangeRequest<'a>, Rejection> {
    let filter = range.filter.as_ref().map(|filter| ConditionView::check(filter));
    Ok(RangeRequest {
        lower: &range.lower,
        upper: range.upper.as_ref().map(|upper| &**upper),
        reverse: range.reverse,
        items_max: (u32::from(range.items_max) as usize).min(PAGE_ITEMS_MAX),
        bytes_max: (u32::from(range.bytes_max) as usize).min(PAGE_BYTES_MAX),
        filter: filter.transpose().map_err(bad_program)?,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use evenkeel_model::Slot;
    use evenkeel_model::item::outline;

    /// A page of `items` ten-byte items that ends with this key.
    fn page(items: usize, last: u8, more: bool) -> Page {
        let item = |_| (Rc::from([last]), Rc::from(outline(10)));
        Page {
            applied: Slot(items as u64 + 1),
            items: (0..items).map(item).collect(),
            more,
            scanned: items,
            scanned_bytes: items as u64 * 10,
            last: (items > 0).then(|| Rc::from([last])),
        }
    }

    fn span(items_max: usize, bytes_max: usize) -> Span<'static> {
        let request =
            RangeRequest { lower: &[], upper: None, reverse: false, items_max, bytes_max, filter: None };
        Span { request, page: None }
    }

    fn limits(span: &Span<'_>) -> Option<(usize, usize)> {
        span.rest().map(|rest| (rest.items_max, rest.bytes_max))
    }

    #[test]
    fn the_next_partition_gets_the_remaining_limits() {
        let mut both = span(5, 100);
        assert_eq!(limits(&both), Some((5, 100)));
        both.add(page(2, 7, false));
        assert_eq!(limits(&both), Some((3, 80)));
        both.add(page(0, 0, false));
        both.add(page(1, 9, false));
        assert_eq!(limits(&both), Some((2, 70)));
        let page = both.page.unwrap();
        assert_eq!((page.items.len(), page.scanned, page.scanned_bytes), (3, 3, 30));
        assert_eq!((page.last.as_deref(), page.applied, page.more), (Some(&[9][..]), Slot(1), false));
    }

    #[test]
    fn a_full_page_does_not_go_on() {
        for (items_max, bytes_max, first) in
            [(2, 100, page(2, 7, false)), (9, 20, page(2, 7, false)), (9, 100, page(2, 7, true))]
        {
            let mut full = span(items_max, bytes_max);
            full.add(first);
            assert_eq!(limits(&full), None);
            full.end_early();
            assert!(full.page.unwrap().more, "others may hold more");
        }
        let mut large = span(9, 100);
        let item = (Rc::from([7]), Rc::from(vec![0; CONTINUED_PAGE_BYTES_MAX]));
        large.add(Page { items: vec![item], ..page(1, 7, false) });
        assert_eq!(limits(&large), None, "it might not fit into the answer");
    }

    #[test]
    fn a_page_ends_before_a_remote_partition_if_the_client_can_resume() {
        let elsewhere = || Rejection::new(Cause::WrongPartition, "it has moved");
        let mut some = span(9, 100);
        some.add(page(2, 7, false));
        assert!(some.stop_at(elsewhere()).is_ok() && some.page.as_ref().unwrap().more);
        assert!(some.stop_at(Rejection::new(Cause::Damaged, "a bad page")).is_err());
        let text = |error: Rejection| match error {
            Rejection::Refusal(refusal) => refusal.message,
            Rejection::Elsewhere(_) | Rejection::Owner(_) => panic!("a refusal is expected"),
        };
        let mut none = span(9, 100);
        assert_eq!(text(none.stop_at(elsewhere()).unwrap_err()), "it has moved");
        none.add(page(0, 0, false));
        assert!(text(none.stop_at(elsewhere()).unwrap_err()).contains("was split"));
    }
}
