//! Binds a request token to one set of actions for ten minutes, whatever items they touch.
//!
//! The partition of a transaction's first item detects replays, atomically with the commit. It cannot see a request that
//! reuses the token for other items. So the coordinator first claims the token in a ledger row whose key depends on the
//! token alone. The row counts the requests that may have committed under it; at zero the token is free again.
//!
//! A token that a router derives from an SDK's call can be that of another call too. A call has only one first attempt, so
//! a first attempt that finds the claim of another one has met such a collision. Any other claim may be its own retry's.

use super::TransactName;
use super::ledger::Write;
use crate::{Change, Error, Options, TransactionHost, Transport};
use evenkeel_expression::{Action, Comparator, Condition, Logic, Operand, Path, Test, Update};
use evenkeel_model::catalogue::features::ledger::{GONE_AT, ID};
use evenkeel_model::compact;
use evenkeel_model::key::encode_key;
use evenkeel_model::limits::TOKENS_KEPT_MS;
use evenkeel_model::{AttributeValue, Attributes, KeyValue};
use serde::Deserialize;
use std::time::Duration;

/// Makes the id 17 bytes long. Nodes settle only rows with an id of 16 bytes, and simply delete others when they expire.
const ID_PREFIX: u8 = b't';
/// The attribute that counts the requests that hold the claim.
const HOLDERS: &str = "holders";
/// The attribute that holds [`Row::nonce`].
const NONCE: &str = "nonce";
/// The attribute that holds [`Row::is_first`].
const IS_FIRST: &str = "is_first";

/// What a request has found when it tried to claim its token.
pub(super) enum Claimed<'a, H: TransactionHost> {
    Held(Claim<'a, H>),
    /// A request with different actions holds the token.
    OtherRequest,
    /// The first attempt of another call holds it.
    OtherCall,
}

/// One request's hold on a token. Dropping it leaves the token bound until the row expires.
pub(super) struct Claim<'a, H: TransactionHost> {
    host: &'a H,
    options: Options<'a, H::Transport>,
    id: Vec<u8>,
    nonce: u64,
}

/// The attributes of a claim's row that never change.
#[derive(Deserialize)]
struct Row {
    /// Distinguishes this claim from earlier and later ones of the same token.
    nonce: u64,
    /// [`TransactName::hash`].
    hash: u64,
    /// A hash over table names instead of ids: a request stays the same when its table is deleted and created again.
    hash_by_name: u64,
    /// Whether a first attempt with a derived token has created it.
    #[serde(default)]
    is_first: bool,
}

impl<'a, H: TransactionHost> Claim<'a, H> {
    /// Claims the token, or joins the claim of an identical request. `is_first` is as in the row.
    ///
    /// # Errors
    /// Never [`Error::OutcomeUnknown`]: no item has been written yet.
    pub(super) async fn acquire(
        host: &'a H,
        options: Options<'a, H::Transport>,
        name: TransactName,
        hash_by_name: u64,
        is_first: bool,
    ) -> Result<Claimed<'a, H>, Error> {
        let own = Row { nonce: host.caller().0.random(), hash: name.hash, hash_by_name, is_first };
        let id = [&[ID_PREFIX][..], &name.token.to_be_bytes()].concat();
        let claim = Claim { host, options, id, nonce: own.nonce };
        match claim.create_or_join(&own).await {
            Err(Error::OutcomeUnknown { message, .. }) => Err(Error::unavailable(message)),
            claimed => claimed,
        }
    }

    /// Whether no other request has joined the claim, or all have given it up.
    pub(super) async fn is_alone(&self) -> Result<bool, Error> {
        let mut is_alone = Condition::equals(NONCE, AttributeValue::N(self.nonce.into()));
        let one = Operand::Value(AttributeValue::N(1.into()));
        is_alone.test(Test::Compare(Comparator::Equal, Operand::Path(Path::attribute(HOLDERS)), one));
        is_alone.combine(Logic::And);
        match self.add_holders_if(is_alone, 0).await {
            Err(Error::ConditionFailed { .. }) => Ok(false),
            checked => checked.map(|()| true),
        }
    }

    /// Gives up the hold of a request that certainly wrote nothing. If this fails, the token stays bound to the same
    /// actions until the row expires.
    pub(super) async fn release(self) {
        if let Err(error) = self.add_holders(self.nonce, -1).await {
            tracing::debug!(%error, "the token of a failed transaction was not released");
        }
    }

    async fn create_or_join(mut self, own: &Row) -> Result<Claimed<'a, H>, Error> {
        loop {
            let found: Row = match self.create(own).await {
                Err(Error::ConditionFailed { old: Some(old), .. }) => old.to().map_err(Error::internal)?,
                // Retry if the response lacks the row.
                Err(Error::ConditionFailed { old: None, .. }) => continue,
                created => return created.map(|()| Claimed::Held(self)),
            };
            if found.is_first && own.is_first {
                return Ok(Claimed::OtherCall);
            }
            if found.hash != own.hash && found.hash_by_name != own.hash_by_name {
                return Ok(Claimed::OtherRequest);
            }
            match self.add_holders(found.nonce, 1).await {
                // The row was replaced in between. The deadline bounds this loop.
                Err(Error::ConditionFailed { .. }) => {}
                joined => {
                    self.nonce = found.nonce;
                    return joined.map(|()| Claimed::Held(self));
                }
            }
        }
    }

    async fn create(&self, row: &Row) -> Result<(), Error> {
        let now_s = Duration::from_nanos(self.host.caller().0.wall_ns()).as_secs();
        let numbers = [
            (NONCE, row.nonce),
            ("hash", row.hash),
            ("hash_by_name", row.hash_by_name),
            (HOLDERS, 1),
            (GONE_AT, now_s + TOKENS_KEPT_MS / 1000),
        ];
        let numbers = numbers.map(|(name, number)| (name, AttributeValue::N(number.into())));
        let is_first = row.is_first.then_some((IS_FIRST, AttributeValue::Bool(true)));
        let item =
            compact::encode(&numbers.into_iter().chain(is_first).chain([self.id_attribute()]).collect());
        let mut is_free = Condition::absent(ID);
        for (name, comparator, number) in
            [(HOLDERS, Comparator::Equal, 0), (GONE_AT, Comparator::Less, now_s)]
        {
            let value = Operand::Value(AttributeValue::N(number.into()));
            is_free.test(Test::Compare(comparator, Operand::Path(Path::attribute(name)), value));
            is_free.combine(Logic::Or);
        }
        self.write(Change::Put(&item), is_free.encode()).await
    }

    async fn add_holders(&self, nonce: u64, count: i64) -> Result<(), Error> {
        self.add_holders_if(Condition::equals(NONCE, AttributeValue::N(nonce.into())), count).await
    }

    async fn add_holders_if(&self, condition: Condition, count: i64) -> Result<(), Error> {
        let add = Action::Add(
            Path::attribute(HOLDERS),
            AttributeValue::N(count.to_string().parse().map_err(Error::internal)?),
        );
        let program = Update { operands: Vec::new(), actions: vec![add] }.encode();
        let key_item = compact::encode(&Attributes::from_iter([self.id_attribute()]));
        let change = Change::Update { program: &program, key_item: &key_item };
        self.write(change, condition.encode()).await
    }

    fn id_attribute(&self) -> (&'static str, AttributeValue) {
        (ID, AttributeValue::B(self.id.clone()))
    }

    async fn write(&self, change: Change<'_>, condition: Vec<u8>) -> Result<(), Error> {
        let key = encode_key(&KeyValue::B(self.id.clone()), None);
        Write { key, change, condition: Some(condition) }.run(self.host, self.options).await
    }
}
