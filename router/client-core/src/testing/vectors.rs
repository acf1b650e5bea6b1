//! Vector search in the in-memory cluster. It is exact.

use super::items::{Answer, invalid};
use super::nodes::IncomingRequest;
use evenkeel_expression::ConditionView;
use evenkeel_model::compact::Item;
use evenkeel_model::vector::{Distance, unpack};
use evenkeel_wire::decode;
use evenkeel_wire::message::{Neighbour, Neighbours, SearchVectors};

impl IncomingRequest {
    pub(super) fn search_vectors(&self) -> Answer {
        let request = decode::<SearchVectors>(self.frame()).map_err(invalid)?;
        let filter = request.filter.as_deref().map(ConditionView::check).transpose().map_err(invalid)?;
        let query: Vec<f32> = unpack(&request.vector).collect();
        let is_wanted =
            |key: &[u8]| *request.lower <= *key && request.upper.as_deref().is_none_or(|upper| key < upper);
        let named = ((&request.partition).into(), (&request.generation).into());
        self.on_partition(named, request.consistent, |partition| {
            let index = partition.table.as_ref().and_then(|table| table.stored_vector_index());
            let index = index.ok_or_else(|| invalid("the partition is not part of a vector index"))?;
            let mut rows = Vec::new();
            let mut vector = Vec::new();
            for (key, stored) in partition.items.iter().filter(|(key, _)| is_wanted(key)) {
                let row = Item::read(stored).map_err(invalid)?;
                if filter.is_none_or(|filter| filter.matches(Some(&row)))
                    && index.read_vector(&row, &mut vector)
                {
                    rows.push(Neighbour {
                        score: score(index.distance, &query, &vector),
                        key,
                        item: Some(&stored[..]),
                    });
                }
            }
            let scanned_bytes = (rows.len() * request.vector.len()) as u64;
            let sign = if index.distance == Distance::DotProduct { -1.0 } else { 1.0 };
            rows.sort_by(|one, other| f64::total_cmp(&(sign * one.score), &(sign * other.score)));
            rows.truncate(u32::from(request.top_k) as usize);
            let limit = request.items_bytes_max(self.frame()).unwrap_or(usize::MAX);
            let mut bytes = 0;
            for (rank, row) in rows.iter_mut().enumerate() {
                bytes += row.item.map_or(0, <[u8]>::len);
                if rank > 0 && bytes > limit {
                    row.item = None;
                }
            }
            let resume = partition.row.upper.as_deref().filter(|end| is_wanted(end));
            Ok(self.reply(&Neighbours { rows, scanned_bytes, resume }))
        })
    }
}

fn score(distance: Distance, query: &[f32], vector: &[f32]) -> f64 {
    let sum = |term: fn(f64, f64) -> f64| -> f64 {
        query.iter().zip(vector).map(|(&q, &v)| term(q.into(), v.into())).sum()
    };
    let product = sum(|q, v| q * v);
    let norms = (sum(|q, _| q * q) * sum(|_, v| v * v)).sqrt();
    match distance {
        Distance::Euclidean => sum(|q, v| (q - v).powi(2)).sqrt(),
        Distance::DotProduct => product,
        _ => (1.0 - product / norms.max(f64::MIN_POSITIVE)).clamp(0.0, 2.0),
    }
}
