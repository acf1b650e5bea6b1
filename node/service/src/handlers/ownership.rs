//! Keeps applications out of each other's transactions.
//!
//! The node records the user: in an attribute of a ledger row, and in the request token that prepared items store.
//! Clients need not know of either.

use crate::access::denied;
use crate::context::ShardContext;
use crate::item_request::WriteRequest;
use crate::response::Rejection;
use crate::session::Session;
use evenkeel_host::containment::contain;
use evenkeel_host::{Disk, Runtime};
use evenkeel_model::catalogue::features::ledger::{GONE_AT, LedgerRow};
use evenkeel_model::compact::{self, Decoded, Item};
use evenkeel_model::{Attribute, AttributeValue, Attributes};
use evenkeel_partition::{Change, Partition};
use evenkeel_wire::Kind;
use evenkeel_wire::message::RequestName;
use xxhash_rust::xxh3::xxh3_64;

/// The attribute of a ledger row that names its user.
const USER: &str = "user";
/// Maximum size of a ledger row that only claims a request token.
const CLAIM_BYTES_MAX: u32 = 256;

/// The name under which a request is stored. The upper half of an application's token identifies its user.
pub(super) fn owned_name(session: &Session, name: RequestName) -> RequestName {
    let Some(user) = session.user_id() else { return name };
    RequestName { token: tag(user) << 64 | u128::from(xxh3_64(&name.token.to_le_bytes())), ..name }
}

fn tag(user: &str) -> u128 {
    xxh3_64(user.as_bytes()).into()
}

fn is_own(session: &Session, row: &Item<'_>) -> bool {
    let owner = row.get(USER).map(|value| value.decode());
    matches!(owner, Some(Decoded::S(user)) if session.user_id().map(str::as_bytes) == Some(user))
}

/// Whether a row is the caller's, and a transaction or a claim.
fn is_valid(session: &Session, row: &[u8]) -> bool {
    let Ok(row) = Item::read(row) else { return false };
    let is_claim = || row.get(GONE_AT).is_some() && row.header().item_bytes <= CLAIM_BYTES_MAX;
    is_own(session, &row)
        && (LedgerRow::from_attributes(&row.to_attributes()).is_ok_and(|row| row.groups.is_some())
            || is_claim())
}

fn stamp(user: &str, item: &[u8]) -> Option<Vec<u8>> {
    let mut attributes = Item::check(item).ok()?.to_attributes().into_vec();
    attributes.retain(|attribute| attribute.name != USER);
    attributes.push(Attribute { name: USER.to_owned(), value: AttributeValue::S(user.to_owned()) });
    Some(compact::encode(&Attributes::new(attributes)))
}

#[inline]
pub(super) fn is_user_in_ledger<D: Disk, R: Runtime>(
    context: &ShardContext<D, R>,
    session: &Session,
    partition: &Partition<D, R>,
) -> bool {
    session.user_id().is_some()
        && context.directory.get().is_some_and(|snapshot| snapshot.ledger == Some(partition.row().table))
}

pub(super) fn check_ledger_read<D: Disk, R: Runtime>(
    context: &ShardContext<D, R>,
    session: &Session,
    row: &[u8],
) -> Result<(), Rejection> {
    if Item::read(row).is_ok_and(|row| is_own(session, &row)) {
        Ok(())
    } else {
        Err(not_owner(context, session, Some(Kind::Get)))
    }
}

/// Checks that a row is the caller's before and after a write. Returns the item to store for a put.
pub(super) async fn check_ledger_write<D: Disk, R: Runtime>(
    context: &ShardContext<D, R>,
    session: &Session,
    kind: Option<Kind>,
    request: &WriteRequest<'_>,
) -> Result<Option<Vec<u8>>, Rejection> {
    let target = &request.target;
    let read = async |owner: &Partition<D, R>| owner.get(target.key).await;
    let stored = context.call_owner(target, context.owner(target)?, read).await?;
    let denied = || not_owner(context, session, kind);
    let old = stored.as_deref().map(Item::read).transpose().map_err(|_| denied())?;
    if old.as_ref().is_some_and(|old| !is_own(session, old)) {
        return Err(denied());
    }
    match request.change {
        Change::Put(item) => {
            let new =
                session.user_id().and_then(|user| stamp(user, item)).filter(|new| is_valid(session, new));
            Ok(Some(new.ok_or_else(denied)?))
        }
        Change::Update { program, .. } => {
            let is_allowed = match &old {
                Some(old) => {
                    let updated = contain(|| program.updated(Some(old), old))?;
                    matches!(updated, Ok(Some(new)) if is_valid(session, &new))
                }
                // It must not create the row.
                None => {
                    let condition = request.options()?.condition;
                    contain(|| condition.is_some_and(|condition| !condition.matches(None)))?
                }
            };
            if is_allowed { Ok(None) } else { Err(denied()) }
        }
        Change::Delete => Ok(None),
    }
}

/// Fails if an application names a transaction that another caller has prepared.
pub(super) async fn check_prepared<D: Disk, R: Runtime>(
    context: &ShardContext<D, R>,
    session: &Session,
    kind: Kind,
    partition: &Partition<D, R>,
    transaction: u128,
) -> Result<(), Rejection> {
    let Some(user) = session.user_id() else { return Ok(()) };
    match partition.transactions().token_of(transaction).await? {
        Some(token) if token >> 64 != tag(user) => Err(not_owner(context, session, Some(kind))),
        _ => Ok(()),
    }
}

fn not_owner<D: Disk, R: Runtime>(
    context: &ShardContext<D, R>,
    session: &Session,
    kind: Option<Kind>,
) -> Rejection {
    let message = format!("this transaction or request token does not belong to {}", session.caller());
    denied(context, session, kind, None, &message)
}
