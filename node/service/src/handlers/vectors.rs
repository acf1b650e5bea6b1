//! Vector searches. The owner of the range's first key responds and says where it stopped, so a stale route omits nothing.

use super::items::Items;
use crate::item_request::KeyRequest;
use crate::limits::SEARCH_ITEMS_BYTES_MAX;
use crate::response::{Rejection, Response, bad_program, reply_to_read};
use crate::session::Session;
use evenkeel_admission::AccessKind;
use evenkeel_expression::{ConditionView, SelectionView};
use evenkeel_host::{Disk, Runtime};
use evenkeel_model::limits::VECTOR_TOP_K_MAX;
use evenkeel_model::units::read_units;
use evenkeel_model::vector::{VectorIndex, unpack};
use evenkeel_partition::{HitItems, ItemOverflow, Partition, VectorQuery};
use evenkeel_wire::message::{Neighbour, Neighbours, SearchVectors};
use evenkeel_wire::{Cause, Frame, decode};
use std::time::Duration;

/// A longer search takes several requests, each of which is admitted and waits for its turn.
const TIME_LIMIT: Duration = Duration::from_millis(100);

impl<D: Disk, R: Runtime> Items<D, R> {
    pub(super) async fn search_vectors(&self, session: &Session, frame: &Frame) -> Response {
        let context = &self.context;
        let request = decode::<SearchVectors>(frame)?;
        context.shard.take_turn_for_program(frame.body.len()).await;
        let mut target =
            KeyRequest::new(&frame.header, &request.partition, &request.generation, &request.lower);
        target.leader_only = request.consistent;
        context.counts.count_access(target.id);
        let owner = context.owner(&target)?;
        let index = self.searchable(&owner)?;
        let top_k = u32::from(request.top_k) as usize;
        let vector = query_vector(&request.vector, index.dimensions);
        let Some(vector) = vector.filter(|_| (1..=VECTOR_TOP_K_MAX).contains(&top_k)) else {
            let text = format!(
                "a search needs {} finite numbers and a top K from 1 to {VECTOR_TOP_K_MAX}",
                index.dimensions
            );
            return Err(Rejection::new(Cause::Invalid, text));
        };
        let limit = request.items_bytes_max(frame);
        let items = HitItems {
            selection: SelectionView::check(&request.selection).map_err(bad_program)?,
            with_vector: request.with_vector,
            bytes_max: limit.unwrap_or(SEARCH_ITEMS_BYTES_MAX).min(SEARCH_ITEMS_BYTES_MAX),
            overflow: if limit.is_some() { ItemOverflow::Omit } else { ItemOverflow::EndRange },
        };
        let query = VectorQuery {
            lower: &request.lower,
            upper: request.upper.as_deref(),
            vector: &vector,
            top_k,
            filter: request.filter.as_deref().map(ConditionView::check).transpose().map_err(bad_program)?,
            items,
            is_consistent: request.consistent,
            time_limit: TIME_LIMIT,
        };
        let tenant = tenant_of(index, &request.lower);
        let least = read_units(0, false);
        let charge = self.admission.admit(session, &owner, AccessKind::Read, least, Some(tenant)).await?;
        let is_stale = !request.consistent && self.check_stale(&owner, context.runtime.now_ns());
        let search = async |owner: &Partition<D, R>| owner.vectors().search(query).await;
        let nearest = context.call_owner(&target, owner.clone(), search).await?;
        if let Some(charge) = charge {
            // Load at the start of a range can be split from other HASH values, but not divided.
            let key = nearest.cost.divisible_at().unwrap_or(&request.lower[..]);
            charge.settle_search(tenant, key, nearest.cost.units(), read_units(nearest.scanned_bytes, false));
        }

        let rows = nearest.hits.iter().map(|hit| Neighbour {
            score: hit.score,
            key: &hit.key,
            item: hit.item.as_deref(),
        });
        let scanned_bytes = nearest.scanned_bytes;
        let resume = nearest.resume.as_deref();
        Ok(reply_to_read(
            &frame.header,
            &Neighbours { rows: rows.collect(), scanned_bytes, resume },
            is_stale,
        ))
    }

    /// The replica's index, if it should serve a search now.
    fn searchable<'a>(&self, owner: &'a Partition<D, R>) -> Result<&'a VectorIndex, Rejection> {
        // A replica that has just restarted is rarely the leader, so that one probably has its codes.
        if owner.vectors().is_building() && owner.tenure().is_none() && owner.is_led()
            || !owner.serves_eventual() && !owner.is_split()
        {
            return Err(self.context.add_route(owner, Rejection::Elsewhere(Box::new(owner.redirect()))));
        }
        // Retryable, because a replica may not have applied its table's features yet.
        let unknown =
            || Rejection::new(Cause::TableChanging, "this replica knows of no vector index; retry shortly");
        owner.vectors().index().ok_or_else(unknown)
    }
}

/// Identifies the HASH value of a key, which begins with its hash. An index without that attribute has one tenant.
fn tenant_of(index: &VectorIndex, key: &[u8]) -> u64 {
    match (&index.hash, key.first_chunk()) {
        (Some(_), Some(hash)) => u64::from_be_bytes(*hash),
        _ => 0,
    }
}

/// `None` unless there is one finite component per dimension.
fn query_vector(packed: &[u8], dimensions: usize) -> Option<Vec<f32>> {
    if packed.len() != dimensions * size_of::<f32>() {
        return None;
    }
    unpack(packed).map(|component| component.is_finite().then_some(component)).collect()
}
