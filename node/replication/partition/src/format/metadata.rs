//! The replicated state of a partition besides its items, as stored with checkpoints and sent with snapshots.

use super::bytes::{Reader, Writer};
use super::features::FeatureState;
use super::membership::Membership;
use crate::sessions::Sessions;
use crate::settings;
use evenkeel_model::catalogue::PartitionSettings;
use std::rc::Rc;

/// The state as of one applied entry. Consensus tracks the membership, which is stored in front of it.
#[derive(Default)]
pub(crate) struct Metadata {
    pub sessions: Sessions,
    pub settings: PartitionSettings,
    pub features: FeatureState,
}

impl Metadata {
    /// The same without the outcomes of writes, which log replicas do not have.
    pub fn without_sessions(&self) -> Metadata {
        Metadata { sessions: Sessions::default(), settings: self.settings, features: self.features.clone() }
    }

    pub fn encode(&self, membership: &Membership) -> Rc<[u8]> {
        let mut to = Writer::default();
        membership.write(&mut to);
        self.sessions.write(&mut to);
        to.u8(settings::VERSION);
        settings::write(&self.settings, &mut to);
        // Release 412d0969 ignores what follows the features.
        let has_evicted = self.sessions.evicted_bytes() > 0;
        if has_evicted || !self.features.is_none() {
            self.features.write(&mut to);
        }
        if has_evicted {
            self.sessions.write_evicted(&mut to);
        }
        Rc::from(&to.bytes[..])
    }

    /// Earlier releases stored no settings.
    pub fn decode(state: &[u8]) -> Option<(Membership, Metadata)> {
        let mut from = Reader::new(state);
        let membership = Membership::read(&mut from)?;
        let mut sessions = Sessions::read(&mut from)?;
        let settings = match from.u8() {
            None => PartitionSettings::default(),
            Some(settings::VERSION) => settings::read(&mut from)?,
            Some(_) => return None,
        };
        let features = FeatureState::read(&mut from)?;
        sessions.read_evicted(&mut from);
        Some((membership, Metadata { sessions, settings, features }))
    }

    /// Shortens an encoded state by dropping its oldest evicted tokens.
    pub fn shorten(state: &[u8], excess_bytes: usize) -> Rc<[u8]> {
        let (membership, mut meta) = Metadata::decode(state).expect("it was encoded here");
        meta.sessions.shrink_evicted(meta.sessions.evicted_bytes().saturating_sub(excess_bytes));
        meta.encode(&membership)
    }
}
