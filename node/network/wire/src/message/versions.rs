//! A node's software version and supported format versions.

use crate::frame::{LINKS, REQUESTS, VersionSupport};
use rkyv::{Archive, Deserialize, Serialize};

/// Requests a node's versions.
#[derive(Archive, Serialize, Clone, Copy, Debug)]
pub struct AskVersions {}

/// A node's release and the formats that it supports.
#[derive(Archive, Serialize, Deserialize, Clone, Debug, PartialEq, Eq)]
#[warn(missing_docs)]
pub struct Versions {
    /// The version of the program. Its build metadata has the commit if known, and ends with `unoptimised` for such a
    /// build: `0.2.0+0123456789ab`, `0.3.0+0123456789ab.unoptimised`.
    pub program: String,
    /// The versions of requests.
    #[doc(hidden)]
    pub requests: VersionSupport,
    /// The versions of frames between cores.
    #[doc(hidden)]
    pub links: VersionSupport,
    /// Its WAL format version.
    pub log: u16,
}

/// Switches a core's WAL to the latest format. Irreversible: send it only once every process in the cluster reads that
/// format. Returns [`Done`](super::Done) once a frame of that version is durable.
#[derive(Archive, Serialize, Clone, Copy, Debug)]
pub struct AdoptFormats {}

#[warn(missing_docs)]
impl Versions {
    /// This program's versions, with the given WAL version.
    #[doc(hidden)]
    pub fn own(log: u16) -> Versions {
        Versions { program: env!("CARGO_PKG_VERSION").to_owned(), requests: REQUESTS, links: LINKS, log }
    }
}

evenkeel_model::from_archived!(ArchivedVersions as Versions);

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{decode, encode, frame};

    #[test]
    fn version_messages_round_trip() {
        let versions = Versions::own(2);
        let frame = frame::open(encode(&versions, 1, 0)).unwrap();
        assert_eq!(Versions::from(decode::<Versions>(&frame).unwrap()), versions);
        let frame = frame::open(encode(&AdoptFormats {}, 1, 0)).unwrap();
        assert!(decode::<AdoptFormats>(&frame).is_ok());
    }
}
