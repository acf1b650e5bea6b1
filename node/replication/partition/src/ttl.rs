//! TTL: deletes expired items and transaction tokens.
//!
//! System rows list expiry times in order. They are only hints: an item's newest image decides, under its latch. A
//! split leaves them all in the left child, including those of the right child's items.

pub(crate) mod backfill;

use crate::changelog::features::ActiveFeatures;
use crate::error::{NotReady, ReadError, WriteError};
use crate::format::features::TransactionState;
use crate::hub::steps::Cost;
use crate::mutants;
use crate::partition::multi_write::{ExtraRows, Write};
use crate::partition::{Image, component};
use evenkeel_host::{Disk, Runtime, join};
use evenkeel_model::catalogue::features::{Role, ledger};
use evenkeel_model::changes::Cause;
use evenkeel_model::compact::Item;
use evenkeel_model::limits::TOKENS_KEPT_MS;
use evenkeel_model::system_rows::{SystemRange, SystemRow, is_item};
use evenkeel_model::{Number, Slot, StoredHeader, TableId, Timestamp};
use evenkeel_storage::RangeQuery;
use std::collections::VecDeque;
use std::rc::Rc;

/// As in DynamoDB, a TTL further in the past is treated as an error and ignored. Five years, in milliseconds.
pub(crate) const TTL_AGE_MS_MAX: u64 = 5 * 365 * 24 * 3600 * 1000;
/// Maximum item bytes deleted per entry, which includes them if there is a stream.
const ENTRY_BYTES_MAX: usize = 2 * 1024 * 1024;
/// Rows that are read together.
const READ_ROWS: usize = 25;
/// An entry takes further reads only below this size, because each item may bring several index rows.
const SMALL_ENTRY_BYTES: usize = 256 * 1024;

/// A row scheduled for deletion, ordered by time.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct ExpiredRow {
    /// When, in milliseconds since the Unix epoch.
    pub at_ms: u64,
    /// Its encoded key.
    pub key: Vec<u8>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SweepResult {
    /// How many items have expired.
    pub expired: usize,
    /// The next scheduled row, expired or not.
    pub next: Option<ExpiredRow>,
    /// Keys of expired ledger rows, whose transactions must be finished first.
    pub ledger: Vec<Vec<u8>>,
    /// Whether an expired row could not be deleted yet.
    pub is_left: bool,
}

/// The sweep action for a scheduled row.
enum SweepAction {
    /// It is absent or has not expired.
    Gone,
    /// It cannot be deleted now.
    Keep,
    /// Another region may have renewed the item. The sweep continues at this Unix time in milliseconds.
    Paused(u64),
    /// The item has expired.
    Expires(Image),
    /// A ledger row has expired, and its transaction must be finished first.
    Resolve,
    TokenExpired,
}

impl ExpiredRow {
    /// The key of its TTL row.
    pub(crate) fn row(&self, system: &SystemRange) -> Vec<u8> {
        ttl_key(system, self.at_ms, &self.key)
    }

    fn parse(system: &SystemRange, key: &[u8]) -> Option<ExpiredRow> {
        let (_, rest) = system.parse(key).filter(|(kind, _)| *kind == SystemRow::Due)?;
        let (at_ms, key) = rest.split_first_chunk()?;
        Some(ExpiredRow { at_ms: u64::from_be_bytes(*at_ms), key: key.to_vec() })
    }
}

/// The key of a TTL row, for a time in milliseconds since the Unix epoch.
pub(crate) fn ttl_key(system: &SystemRange, at_ms: u64, key: &[u8]) -> Vec<u8> {
    system.key(SystemRow::Due, &[&at_ms.to_be_bytes()[..], key].concat())
}

/// When an item expires, in milliseconds since the Unix epoch, if it does. The attribute holds seconds. A fraction is
/// rounded up to a whole second, so that no item expires early.
pub(crate) fn expiry_ms(item: &Item<'_>, attribute: &str) -> Option<u64> {
    let ttl = ttl_of(item, attribute)?;
    match u64::try_from(&ttl) {
        Ok(seconds) => seconds.checked_mul(1000),
        // The extra millisecond makes a change to an integer TTL always write a TTL row: the old value may have none.
        Err(_) => round_up_fraction(&ttl)?.checked_mul(1000)?.checked_add(1),
    }
}

/// Whether an item expires at a time that is not a whole second.
pub(crate) fn has_fraction(item: &Item<'_>, attribute: &str) -> bool {
    ttl_of(item, attribute).is_some_and(|ttl| round_up_fraction(&ttl).is_some())
}

fn ttl_of(item: &Item<'_>, attribute: &str) -> Option<Number> {
    item.get(attribute)?.number()
}

/// The next integer above a number; `None` if the number is whole, negative or too large.
fn round_up_fraction(number: &Number) -> Option<u64> {
    // Numbers print without an exponent and without trailing zeros.
    number.to_string().split_once('.')?.0.parse::<u64>().ok()?.checked_add(1)
}

/// When a transaction token expires, in milliseconds since the Unix epoch.
pub(crate) fn token_expiry_ms(token: StoredHeader) -> u64 {
    token.timestamp.0 / 1_000_000 + TOKENS_KEPT_MS
}

component! {
    /// Deletes expired items and transaction tokens.
    pub struct Ttl { features: ActiveFeatures }
}

impl<D: Disk, R: Runtime> Ttl<'_, D, R> {
    /// Whether any row here may have an expiry time.
    pub fn may_expire(self) -> bool {
        let expires = self.features.newest().is_some_and(|plan| plan.table.features.expiry.is_some());
        expires || self.partition.group.borrow().meta.features.txn_state.has_tokens
    }

    /// Deletes up to `most` rows, starting at `from`, that expired before `now_ms`, in milliseconds since the Unix
    /// epoch. Chosen on return.
    pub async fn sweep(
        self,
        tenure: u64,
        from: &ExpiredRow,
        now_ms: u64,
        most: usize,
    ) -> Result<SweepResult, WriteError> {
        self.partition.pass_gate().await?;
        let applied = self.partition.applied();
        let mut rows = self.scheduled_from(from, most + 1).await.map_err(WriteError::from_read)?;
        let due = rows.iter().take(most).take_while(|due| due.at_ms <= now_ms).count();
        let mut swept = SweepResult { next: rows.get(due).cloned(), ..SweepResult::default() };
        if rows.is_empty() && *from == ExpiredRow::default() {
            swept.is_left = self.clear_tokens(tenure, applied).await?;
        }
        rows.truncate(due);
        let keys: Vec<Rc<[u8]>> = rows.iter().map(|due| Rc::from(&due.key[..])).collect();
        let latches = self.partition.latches.hold_all(&keys).await;
        let mut writes = Vec::new();
        let mut extra = ExtraRows::default();
        let mut bytes = 0;
        let mut latest_ms = 0;
        let mut spent = Cost::default();
        let mut images = VecDeque::new();
        for (position, due) in rows.into_iter().enumerate() {
            if images.is_empty() {
                if bytes + extra.delete.iter().map(Vec::len).sum::<usize>() > SMALL_ENTRY_BYTES {
                    swept.next = Some(due);
                    break;
                }
                images = join::all(keys[position..].iter().take(READ_ROWS).map(|key| self.image(key)))
                    .await
                    .into();
            }
            let key = Rc::clone(&keys[position]);
            let image = images.pop_front().expect("this row was read");
            match self.action(&due, &key, image, now_ms, &mut spent).await? {
                SweepAction::Gone => extra.delete.push(due.row(&self.partition.system)),
                SweepAction::Paused(at_ms) if at_ms > due.at_ms => {
                    swept.is_left = true;
                    swept.next = Some(ExpiredRow { at_ms, key: Vec::new() });
                    break;
                }
                SweepAction::Keep | SweepAction::Paused(_) => swept.is_left = true,
                SweepAction::Resolve => swept.ledger.push(due.key),
                SweepAction::TokenExpired => extra.delete.extend([due.row(&self.partition.system), due.key]),
                SweepAction::Expires(image) if bytes > 0 && bytes + image.len() > ENTRY_BYTES_MAX => {
                    swept.next = Some(due);
                    break;
                }
                SweepAction::Expires(image) => {
                    bytes += image.len();
                    // The deletion is stamped after the expiry, even before the cluster time is verified.
                    let expiry_ns = due.at_ms.saturating_mul(1_000_000);
                    self.partition.observe(Timestamp(expiry_ns.min(self.partition.wall_ns())));
                    let versioning = self.partition.global().expiry_versioning(&key, &image).await?;
                    writes.push(Write {
                        key,
                        before: Some(image),
                        item: None,
                        cause: Cause::Expiry,
                        versioning,
                    });
                    latest_ms = due.at_ms;
                }
            }
        }
        if writes.is_empty() && extra.delete.is_empty() {
            return Ok(swept);
        }
        // The table may have become global, or begun to drain, during the reads.
        if !writes.is_empty() && self.partition.global().paused_expiry(latest_ms).is_some() {
            return Err(NotReady::TtlPaused.into());
        }
        swept.expired = writes.len();
        let proposal = self.partition.propose_many(&writes, extra, tenure)?;
        drop(latches);
        self.partition.lifecycle.chosen(proposal).await?;
        Ok(swept)
    }

    /// The scheduled rows, starting at `from`.
    async fn scheduled_from(self, from: &ExpiredRow, most: usize) -> Result<Vec<ExpiredRow>, ReadError> {
        let (_, upper) = self.partition.system.rows(SystemRow::Due);
        let lower = from.row(&self.partition.system);
        let upper = Some(upper);
        let rows = RangeQuery { lower, upper, reverse: false, items_max: most, bytes_max: usize::MAX };
        let page = self.partition.read_rows_in_background(rows).await?;
        Ok(page.items.iter().filter_map(|(key, _)| ExpiredRow::parse(&self.partition.system, key)).collect())
    }

    /// The newest image of a latched row; `None` also if a split has moved it.
    async fn image(self, key: &Rc<[u8]>) -> Result<Option<Image>, WriteError> {
        if !self.partition.row.owns(key) {
            return Ok(None);
        }
        Ok(self.partition.newest(key).await.map_err(WriteError::from_read)?.image)
    }

    /// Decides the action for a latched row. A failure to read its image matters only if that is needed.
    async fn action(
        self,
        due: &ExpiredRow,
        key: &Rc<[u8]>,
        image: Result<Option<Image>, WriteError>,
        now_ms: u64,
        spent: &mut Cost,
    ) -> Result<SweepAction, WriteError> {
        if !self.partition.row.owns(key) {
            return Ok(SweepAction::Gone);
        }
        if is_item(key)
            && let Some(until_ms) = self.partition.global().paused_expiry(due.at_ms)
        {
            return Ok(SweepAction::Paused(until_ms));
        }
        if self.partition.locks.holds(key) {
            return Ok(SweepAction::Keep);
        }
        let Some(image) = image? else { return Ok(SweepAction::Gone) };
        self.hub().yield_in_loop(spent, Cost::of(&image)).await;
        if !is_item(key) {
            let is_expired = token_expiry_ms(StoredHeader::read(&image)?) <= now_ms;
            return Ok(if is_expired { SweepAction::TokenExpired } else { SweepAction::Keep });
        }
        let Some(plan) = self.features.newest() else { return Ok(SweepAction::Gone) };
        let item = Item::read(&image)?;
        let expiry = plan.table.features.expiry.as_ref();
        let ignores_fractions = self.mutant_enabled(mutants::FRACTIONAL_TTL_IGNORED);
        let expiry = expiry.filter(|expiry| !(ignores_fractions && has_fraction(&item, &expiry.attribute)));
        let is_due = expiry.and_then(|expiry| expiry_ms(&item, &expiry.attribute)) == Some(due.at_ms);
        if !is_due && !self.mutant_enabled(mutants::EXPIRY_UNCHECKED) {
            return Ok(SweepAction::Gone);
        }
        Ok(match plan.table.features.role {
            Role::Ledger if item.get(ledger::STATE).is_some() => SweepAction::Resolve,
            // The claim of a request token. There is one per transaction, so the TTL rate limit must not apply.
            Role::Ledger => SweepAction::TokenExpired,
            Role::Table if !self.partition.global().is_below_floor(&image) => SweepAction::Keep,
            Role::Table | Role::Index => SweepAction::Expires(image),
        })
    }

    /// Called when nothing is scheduled as of a slot. Logs that there are no transaction tokens either, unless a
    /// backfill may still find some. Returns whether to check again.
    async fn clear_tokens(self, tenure: u64, applied: Slot) -> Result<bool, WriteError> {
        if !self.partition.locks.txn_state().has_tokens {
            return Ok(false);
        }
        let head = self.partition.changelog().head(tenure).await.map_err(WriteError::from_read)?;
        if head.is_some_and(|head| head.walks.iter().any(|walk| walk.index == TableId(0))) {
            return Ok(false);
        }
        let is_latest = self.partition.applied() == applied
            && self.partition.group.borrow().replica.end().slot == applied;
        if !is_latest || self.partition.locks.are_any() {
            return Ok(true);
        }
        let txn_state = Some(TransactionState { has_tokens: false, ..self.partition.locks.txn_state() });
        let proposal =
            self.partition.propose_many(&[], ExtraRows { txn_state, ..ExtraRows::default() }, tenure)?;
        self.partition.locks.set_has_tokens(false);
        self.partition.lifecycle.chosen(proposal).await?;
        Ok(false)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use evenkeel_model::hex::Hex;
    use evenkeel_model::{AttributeValue, Attributes, encode_item};

    #[test]
    fn ttl_keys_are_frozen_and_sort_by_time() {
        let system = SystemRange::of(&[7; 8]);
        let due = ExpiredRow { at_ms: 0x0102, key: vec![8, 9] };
        let row = due.row(&system);
        assert_eq!(Hex(&row).to_string(), "07070707070707070000000600000000000001020809");
        assert_eq!(ExpiredRow::parse(&system, &row), Some(due.clone()));
        assert!(due.row(&system) < ExpiredRow { at_ms: 0x0103, key: Vec::new() }.row(&system));
        assert_eq!(ExpiredRow::parse(&system, &system.key(SystemRow::Change, &[0; 10])), None);
    }

    #[test]
    fn a_ttl_is_a_number_of_seconds_rounded_up() {
        let number = |text: &str| AttributeValue::N(Number::parse(text).unwrap());
        for (value, expected) in [
            (number("1700000000"), Some(1_700_000_000_000)),
            (number("0"), Some(0)),
            (number("-1"), None),
            (number("1700000000.5"), Some(1_700_000_001_001)),
            (number("1700000000.000"), Some(1_700_000_000_000)),
            (number("1.7e9"), Some(1_700_000_000_000)),
            (number("1.70000000025E+9"), Some(1_700_000_001_001)),
            (number("1700000000.0000000000000000000000000001"), Some(1_700_000_001_001)),
            (number("1e-130"), Some(1001)),
            (number("-0.5"), None),
            (number("18446744073709551615.5"), None),
            (number("1e30"), None),
            (AttributeValue::S("1700000000".to_owned()), None),
        ] {
            let item = encode_item(&Attributes::from_iter([("until", value)]));
            assert_eq!(expiry_ms(&Item::check(&item).unwrap(), "until"), expected);
        }
        let other = encode_item(&Attributes::from_iter([("since", number("5"))]));
        assert_eq!(expiry_ms(&Item::check(&other).unwrap(), "until"), None);
    }
}
