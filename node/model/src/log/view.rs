//! An entry's payload, read in place.

use super::record::{RecordFault, payload_parts, take_operation};

/// An entry's operations and metadata.
#[derive(Clone, Copy, Debug)]
pub struct PayloadView<'a> {
    /// The encoded operations, already validated.
    operations: &'a [u8],
    metadata: &'a [u8],
}

impl<'a> PayloadView<'a> {
    /// Parses an entry's [canonical](crate::log::record::canonical) payload.
    ///
    /// # Errors
    /// The first unsupported field, which a newer version must have written.
    pub fn read(payload: &'a [u8]) -> Result<Self, RecordFault> {
        let (count, metadata_bytes, behind) = payload_parts(payload)?;
        let mut rest = behind;
        for _ in 0..count {
            if let Some(source) = take_operation(&mut rest)?.source {
                return Err(RecordFault { what: "image source", found: source.into() });
            }
        }
        if rest.len() != metadata_bytes {
            return Err(RecordFault { what: "bytes after the operations", found: rest.len() as u64 });
        }
        Ok(PayloadView { operations: &behind[..behind.len() - metadata_bytes], metadata: rest })
    }

    /// The entry metadata, interpreted by the partition layer.
    pub fn metadata(&self) -> &'a [u8] {
        self.metadata
    }

    /// The changes in their order: each key, and its image unless the item is deleted.
    pub fn changes(&self) -> impl Iterator<Item = (&'a [u8], Option<&'a [u8]>)> + use<'a> {
        let mut rest = self.operations;
        std::iter::from_fn(move || {
            let next = !rest.is_empty();
            next.then(|| take_operation(&mut rest).expect("it was read before"))
                .map(|one| (one.key, one.image))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::log::Operation;
    use crate::log::record::{payload_bytes, read_payload, write_payload};
    use proptest::prelude::*;
    use std::rc::Rc;

    /// The view's operations in the engine's owned form.
    fn owned(view: &PayloadView<'_>) -> Vec<Operation> {
        let one = |(key, image): (&[u8], Option<&[u8]>)| match image {
            Some(image) => Operation::Put { key: Rc::from(key), image: Rc::from(image) },
            None => Operation::Delete { key: Rc::from(key) },
        };
        view.changes().map(one).collect()
    }

    #[test]
    fn changes_and_metadata_round_trip() {
        let operations = [
            Operation::Put { key: Rc::from(*b"key"), image: Rc::from(*b"image") },
            Operation::Delete { key: Rc::from(*b"gone") },
            Operation::Put { key: Rc::from(*b"empty"), image: Rc::from(*b"") },
        ];
        let mut payload = vec![0; payload_bytes(&operations, b"note")];
        write_payload(&mut payload, &operations, b"note");
        let view = PayloadView::read(&payload).unwrap();
        assert_eq!((owned(&view), view.metadata()), (operations.to_vec(), &b"note"[..]));
    }

    proptest! {
        #[test]
        fn any_bytes_are_read_as_the_engine_reads_them(bytes in prop::collection::vec(any::<u8>(), 0..100)) {
            let view = PayloadView::read(&bytes);
            let read = view.map(|view| (owned(&view), view.metadata()));
            prop_assert_eq!(read, read_payload(&bytes));
        }
    }
}
