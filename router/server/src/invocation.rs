//! Idempotency tokens for writes that an SDK may retry, through any router.
//!
//! SDKs give a request's attempts one ID, and most number them. The token derives from that ID and the request's content,
//! so each write is applied once. A different request with the same ID gets different tokens. Forked processes can send
//! equal requests with equal IDs, so the leader is also told which attempt a write is. [`crate::sdk`] has the exceptions.

use crate::head::Head;
use crate::sdk::{IdRule, Sdk};
use evenkeel_authentication::RequestHead;
use evenkeel_client_core::{Attempt, AttemptHint, WriteToken};
use evenkeel_dynamodb::Operation;
use xxhash_rust::xxh3::Xxh3;

const ID: &str = "amz-sdk-invocation-id";
/// What the SDKs for PHP and Android send instead.
const OTHER_ID: &str = "aws-sdk-invocation-id";
/// Such as `attempt=2; max=3`.
const REQUEST: &str = "amz-sdk-request";
/// What the SDKs for PHP, Android and older Java send instead: the number of earlier attempts, `/`, and delays.
const RETRY_COUNTS: [&str; 2] = ["aws-sdk-retry", "amz-sdk-retry"];

/// The default attempt limit, as in the SDKs' standard retry mode.
const ATTEMPTS_DEFAULT: u32 = 3;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Attempts {
    /// Counted from 1; 0 if an unknown SDK counts from there.
    number: Option<u32>,
    max: u32,
    id_rule: IdRule,
}

impl Attempts {
    /// Parses the headers.
    pub fn of(head: &Head<'_>) -> Attempts {
        let Sdk { id_rule, counts_from_0 } = Sdk::of(head);
        let fields = head.text(REQUEST).unwrap_or_default();
        let field = |name: &str| -> Option<u32> {
            let number = |text: &str| text.trim().strip_prefix(name)?.strip_prefix('=')?.parse().ok();
            fields.split(';').find_map(number)
        };
        if let Some(number) = field("attempt") {
            let number = number.saturating_add(counts_from_0.into());
            return Attempts { number: Some(number), max: field("max").unwrap_or(ATTEMPTS_DEFAULT), id_rule };
        }
        let earlier = |name: &&str| head.text(name)?.split_once('/')?.0.parse::<u32>().ok();
        let number = RETRY_COUNTS.iter().find_map(earlier).map(|earlier| earlier.saturating_add(1));
        Attempts { number, max: ATTEMPTS_DEFAULT, id_rule }
    }

    /// Whether the sender says that this is a retry.
    pub fn is_repeated(self) -> bool {
        self.number > Some(1)
    }

    /// Whether the sender gives up if this one fails. One that does not count is taken to make one attempt.
    pub fn is_last(self) -> bool {
        self.number.is_none_or(|number| number >= self.max)
    }

    fn hint(self) -> AttemptHint {
        match self.number {
            None => AttemptHint::Unnumbered,
            Some(1) if self.id_rule == IdRule::FirstAttemptMayRepeat => AttemptHint::Unnumbered,
            Some(1) => AttemptHint::First,
            // The retry of attempt 0 will look like a first attempt. As a retry, this one logs the marker that stops it.
            Some(_) => AttemptHint::Retry,
        }
    }
}

#[derive(Clone, Copy, Debug)]
pub struct Invocation<'a> {
    id: &'a [u8],
    pub attempt: AttemptHint,
}

/// The token source for one request's writes.
#[derive(Clone, Copy, Debug, Default)]
pub struct Writes {
    /// `None` if the client sent no invocation ID.
    session: Option<u128>,
    is_repeated: bool,
}

impl<'a> Invocation<'a> {
    /// Parses the headers; `None` without an invocation ID that identifies the call.
    pub fn of(head: &'a Head<'_>, attempts: Attempts) -> Option<Invocation<'a>> {
        if attempts.id_rule == IdRule::Ignored {
            return None;
        }
        let id = head.values(ID).next().or_else(|| head.values(OTHER_ID).next())?;
        (!id.is_empty()).then(|| Invocation { id, attempt: attempts.hint() })
    }

    /// A call from another region, which does not say whether it is a retry.
    pub fn forwarded(id: &'a [u8]) -> Invocation<'a> {
        Invocation { id, attempt: AttemptHint::Unnumbered }
    }

    /// Whether an earlier attempt may have been applied, or may still be on its way.
    pub fn may_be_retry(&self) -> bool {
        self.attempt != AttemptHint::First
    }

    /// The token of a control request. It depends on the user, because a recorded response needs no authorization.
    pub fn control_token(&self, user: &str, region: &str, operation: Operation, body: &[u8]) -> u128 {
        let mut hash = Xxh3::new();
        for part in [self.id, user.as_bytes(), region.as_bytes(), operation.name().as_bytes(), body] {
            hash.update(&(part.len() as u64).to_le_bytes());
            hash.update(part);
        }
        hash.digest128()
    }

    pub fn writes(&self, operation: Operation, body: &[u8]) -> Writes {
        let mut hash = Xxh3::new();
        hash.update(self.id);
        // The separator cannot occur in a header.
        hash.update(b"\n");
        hash.update(operation.name().as_bytes());
        hash.update(b"\n");
        hash.update(body);
        Writes { session: Some(hash.digest128()), is_repeated: self.attempt == AttemptHint::Retry }
    }
}

impl Writes {
    pub fn attempt(&self, number: usize) -> Attempt {
        let Some(session) = self.session else { return Attempt::Unnamed };
        let attempt = Attempt::First(WriteToken { session, sequence: number as u64, lowest: 0 });
        if self.is_repeated { attempt.again() } else { attempt }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::head::post;

    fn attempt(id: &'static str, request: &'static str, body: &str, number: usize) -> Option<Attempt> {
        let head = post([(ID, id), (REQUEST, request)]);
        Some(
            Invocation::of(&head, Attempts::of(&head))?
                .writes(Operation::PutItem, body.as_bytes())
                .attempt(number),
        )
    }

    #[test]
    fn attempts_are_read_as_sdks_write_them() {
        let read = |text: Option<&'static str>| {
            let attempts = Attempts::of(&post(text.map(|text| (REQUEST, text))));
            (attempts.is_repeated(), attempts.is_last())
        };
        assert_eq!(read(Some("ttl=20261218T170000Z; attempt=2; max=3")), (true, false));
        assert_eq!(read(Some("attempt=3; max=3")), (true, true));
        assert_eq!(read(Some("attempt=1")), (false, false), "two more follow if it fails");
        assert_eq!(read(Some("attempt=3")), (true, true));
        assert_eq!((read(Some("attempt=; max=9")), read(None)), ((false, true), (false, true)));
    }

    #[test]
    fn each_sdk_has_its_first_attempt_told_from_its_retries() {
        use AttemptHint::{First, Retry, Unnumbered};
        let old_ruby = ("User-Agent", "aws-sdk-ruby3/3.168.1 ruby/3.1.2 x86_64-linux");
        let new_ruby = ("User-Agent", "aws-sdk-ruby3/3.250.0 ua/2.1 api/dynamodb#1.170.0");
        let cases: [(&[(&str, &str)], AttemptHint); 12] = [
            (&[(ID, "a"), (REQUEST, "attempt=1")], First),
            (&[(ID, "a"), old_ruby], Unnumbered),
            (&[(ID, "a"), old_ruby, (REQUEST, "attempt=0; max=3")], First),
            (&[(ID, "a"), old_ruby, (REQUEST, "attempt=1; max=3")], Retry),
            (&[(ID, "a"), new_ruby, (REQUEST, "attempt=1; max=3")], First),
            (&[(ID, "a"), (REQUEST, "attempt=0; max=3")], Retry),
            (&[(ID, "a"), (REQUEST, "attempt=x")], Unnumbered),
            (&[(OTHER_ID, "a")], Unnumbered),
            (&[(OTHER_ID, "a"), ("aws-sdk-retry", "0/0")], First),
            (&[(OTHER_ID, "a"), ("aws-sdk-retry", "1/50")], Retry),
            (&[(ID, "a"), ("amz-sdk-retry", "0/0/500")], First),
            (&[(ID, "a"), ("amz-sdk-retry", "2/22/")], Retry),
        ];
        for (headers, expected) in cases {
            let head = post(headers.iter().copied());
            assert_eq!(Invocation::of(&head, Attempts::of(&head)).unwrap().attempt, expected, "{headers:?}");
        }
    }

    #[test]
    fn only_retries_of_one_request_share_tokens() {
        let first = attempt("a", "attempt=1; max=3", "{}", 0).unwrap();
        assert!(matches!(first, Attempt::First(_)));
        assert_eq!(attempt("a", "ttl=20261218T170000Z; attempt=2; max=3", "{}", 0), Some(first.again()));
        assert_eq!(attempt("a", "", "{}", 0), Some(first));
        for (id, body, number) in [("b", "{}", 0), ("a", "{ }", 0), ("a", "{}", 1)] {
            assert_ne!(attempt(id, "attempt=1", body, number), Some(first));
        }
        assert_eq!(attempt("", "attempt=2", "{}", 0), None);
        assert_eq!(Writes::default().attempt(0), Attempt::Unnamed);
    }
}
