//! Idempotency tokens of control requests.
//!
//! One request of the DynamoDB API can take several changes of the catalogue, its *steps*. The message of each carries
//! the request's token and the step's number as a [hint](crate::hint). The catalogue's leader stores them with the
//! change, and answers a repeated step from that record.

use crate::kinds::{AdminKind, Class, TableKind};
use crate::{Frame, Kind};
use evenkeel_model::ItemView;
use evenkeel_model::catalogue::SecurityRow;
use rkyv::{Archive, Deserialize, Serialize};

/// Begins the hint. These messages have no borrowed field at which a hint could end, so it must be recognizable.
const MAGIC: [u8; 8] = *b"\xFF\xFEtoken\xFF";

/// Names a step within its request. The numbers are stored, so they must not change.
#[derive(Archive, Serialize, Deserialize, Clone, Copy, Debug, PartialEq, Eq)]
pub struct Step(pub u32);

impl Step {
    /// The router's response. No step is accepted after it.
    pub const RESPONSE: Step = Step(0);
    /// Creates, restores or updates a table. The outcome is its row.
    pub const TABLE: Step = Step(1);
    /// Deletes a table. The outcome is its row.
    pub const DELETION: Step = Step(2);
    /// Writes or deletes a security setting; see [`security_revision`].
    pub const SECURITY: Step = Step(3);
    /// Changes point-in-time recovery.
    pub const RECOVERY: Step = Step(4);
    /// Precedes a router's change to the archive. The router chooses the outcome.
    pub const ARCHIVE: Step = Step(5);
    /// Changes a table's replicas. The outcome is its replication row.
    pub const REPLICAS: Step = Step(6);

    /// The step that a message of this kind takes, if the leader reads its token.
    pub fn of(kind: Kind) -> Option<Step> {
        match kind.class()? {
            Class::Command(_) => Some(Step::TABLE),
            Class::Table(TableKind::DeleteTable) => Some(Step::DELETION),
            Class::Table(TableKind::ChangeRecovery) => Some(Step::RECOVERY),
            Class::Table(TableKind::ChangeReplicas) => Some(Step::REPLICAS),
            Class::Admin(AdminKind::ChangeSecurity) => Some(Step::SECURITY),
            Class::Table(
                TableKind::MakeLedger
                | TableKind::CutTable
                | TableKind::AskRestore
                | TableKind::ListSystemBackups,
            )
            | Class::Admin(_)
            | Class::Item(_)
            | Class::Routing(_)
            | Class::Auxiliary(_)
            | Class::Stream(_)
            | Class::Control(_)
            | Class::Cluster(_) => None,
        }
    }

    /// One of several steps of the same kind in a request, counted from 0.
    #[must_use]
    pub fn numbered(self, index: u16) -> Step {
        Step(self.0 | u32::from(index) << 16)
    }
}

/// Identifies all attempts of one step.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StepToken {
    /// The token of the whole request.
    pub token: u128,
    pub step: Step,
}

impl StepToken {
    /// The token in a request's frame, if it has one.
    pub fn read(frame: &Frame) -> Option<StepToken> {
        let (token, rest) = frame.body.strip_prefix(&MAGIC)?.split_first_chunk()?;
        let step = Step(u32::from_le_bytes(*rest.first_chunk()?));
        Some(StepToken { token: u128::from_le_bytes(*token), step })
    }

    /// A fixed prefix, and then the token and the step in little-endian order.
    pub fn to_hint(self) -> Vec<u8> {
        [&MAGIC[..], &self.token.to_le_bytes(), &self.step.0.to_le_bytes()].concat()
    }
}

/// The revision that a [`Step::SECURITY`] has written, deleted or found in place; 0 if there was no setting.
pub fn security_revision(outcome: &[u8]) -> u64 {
    let Ok(item) = ItemView::parse(outcome) else { return 0 };
    SecurityRow::from_attributes(&item.to_attributes()).map_or(0, |row| row.revision)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::message::DeleteTable;
    use crate::{decode, encode_with_hint, frame};
    use bytes::BytesMut;

    #[test]
    fn a_token_arrives_and_leaves_its_request_unchanged() {
        let token = StepToken { token: u128::MAX - 7, step: Step::REPLICAS.numbered(2) };
        for name in ["abc", "a name that is too long to be stored inside the struct"] {
            for sent in [None, Some(token)] {
                let mut buffer = BytesMut::new();
                let hint = sent.map(StepToken::to_hint).unwrap_or_default();
                encode_with_hint(&mut buffer, &hint, &DeleteTable { name: name.to_owned() }, 1, 0);
                let frame = frame::open(buffer.freeze()).unwrap();
                assert_eq!(StepToken::read(&frame), sent);
                assert_eq!(decode::<DeleteTable>(&frame).unwrap().name.as_str(), name);
            }
        }
    }
}
