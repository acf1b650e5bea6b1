//! Optional tagged fields, which let a control request grow although its rkyv struct cannot.
//!
//! A request with fields keeps its kind, and thus its access rule, but sets [`TAGGED_BIT`] in the kind's number. No
//! receiver can drop a field unnoticed:
//!
//! - an earlier release does not know that number;
//! - [`decode`] rejects the frame as the plain message;
//! - [`decode_tagged`] rejects every tag that its caller does not list.
//!
//! Data that a receiver may ignore belongs in a [hint](crate::hint).

use crate::{DecodeError, Frame, Kind, Message, decode};
use rkyv::api::high::HighValidator;
use rkyv::bytecheck::CheckBytes;
use rkyv::{Archive, Archived, Serialize, rancor};

/// Set in the kind number of a [`Tagged`] request.
pub const TAGGED_BIT: u16 = 0x4000;

/// Identifies a field. The number and the value's encoding never change after a release.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
#[repr(u16)]
pub enum Tag {
    /// The request's index definitions include a vector index. Only release 0.4.0 sends it, and it has no effect.
    VectorIndexes = 1,
    /// The new table stays closed to clients until its import is complete. The value is empty.
    Import = 2,
    /// The update opens an imported table and changes nothing else. The value is the table's id, 8 bytes little-endian.
    ImportComplete = 3,
    /// A deletion must leave the system backup of a table with point-in-time recovery, which release 0.4.0 would skip.
    /// The value is eight random bytes that all attempts of one call share.
    FinalBackup = 4,
}

/// A request with fields. Send one without fields as the plain message, which earlier releases read.
#[derive(Archive, Serialize, Clone, Debug)]
pub struct Tagged<M> {
    message: M,
    fields: Vec<(u16, Vec<u8>)>,
}

impl<M> Tagged<M> {
    /// Adds fields to a request. A repeated tag forms a list.
    pub fn new(message: M, fields: impl IntoIterator<Item = (Tag, Vec<u8>)>) -> Tagged<M> {
        Tagged { message, fields: fields.into_iter().map(|(tag, value)| (tag as u16, value)).collect() }
    }
}

impl<M: Message> Message for Tagged<M> {
    const KIND: Kind = M::KIND;
    const NUMBER: u16 = {
        assert!(M::KIND.accepts_fields(), "the kind must be declared as `tagged`");
        M::NUMBER | TAGGED_BIT
    };
}

/// The fields of a received request.
#[derive(Clone, Copy, Default)]
pub struct Fields<'a>(&'a [Archived<(u16, Vec<u8>)>]);

impl<'a> Fields<'a> {
    pub fn is_empty(self) -> bool {
        self.0.is_empty()
    }

    /// The values with this tag, in the sender's order.
    pub fn values(self, tag: Tag) -> impl Iterator<Item = &'a [u8]> {
        self.0.iter().filter(move |field| field.0 == tag as u16).map(|field| field.1.as_slice())
    }
}

/// Like [`decode`], for a request that may have the `known` fields.
///
/// # Errors
/// Those of [`decode`], and [`DecodeError::UnknownField`] for any other field.
pub fn decode_tagged<'a, M>(
    frame: &'a Frame,
    known: &[Tag],
) -> Result<(&'a M::Archived, Fields<'a>), DecodeError>
where
    M: Message + 'a,
    M::Archived: for<'v> CheckBytes<HighValidator<'v, rancor::Error>>,
{
    if frame.header.kind == M::NUMBER {
        return Ok((decode::<M>(frame)?, Fields::default()));
    }
    let ArchivedTagged { message, fields } = decode::<Tagged<M>>(frame)?;
    match fields.iter().find(|field| known.iter().all(|&tag| field.0 != tag as u16)) {
        Some(unknown) => Err(DecodeError::UnknownField(unknown.0.into())),
        None => Ok((message, Fields(fields))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::message::UpdateFullTable;
    use crate::{encode, frame};

    #[test]
    fn a_field_is_read_or_its_request_is_rejected() {
        let tag = Tag::VectorIndexes;
        let mut request = Tagged::new(UpdateFullTable::default(), [(tag, vec![7, 8]), (tag, Vec::new())]);
        let frame = frame::open(encode(&request, 1, 0)).unwrap();
        let (_, fields) = decode_tagged::<UpdateFullTable>(&frame, &[tag]).unwrap();
        assert!(fields.values(tag).eq([&[7, 8][..], &[]]));
        assert!(matches!(decode::<UpdateFullTable>(&frame), Err(DecodeError::Kind { found: 0x4018, .. })));
        assert_eq!(decode_tagged::<UpdateFullTable>(&frame, &[]).err(), Some(DecodeError::UnknownField(1)));
        request.fields.push((999, Vec::new()));
        let frame = frame::open(encode(&request, 1, 0)).unwrap();
        assert_eq!(
            decode_tagged::<UpdateFullTable>(&frame, &[tag]).err(),
            Some(DecodeError::UnknownField(999))
        );
    }
}
