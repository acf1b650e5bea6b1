//! An object store, as those above need it: whole objects by name, and names in their order.

use bytes::Bytes;

/// Most names that one call lists.
pub const NAMES_MAX: usize = 1000;

/// Why an object store did not do what was asked.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ObjectError {
    /// There is no object of this name.
    #[error("there is no object {0}")]
    Absent(String),
    /// Whether it was done is not known; it may be repeated.
    #[error("the object store is unavailable: {0}")]
    Away(String),
    /// The store will not do it, however often it is asked.
    #[error("the object store rejected the request: {0}")]
    Refused(String),
}

/// An object, without its content.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Stored {
    /// Its name.
    pub name: String,
    /// How long its content is.
    pub bytes: u64,
    /// When it was stored, by the store's clock, in milliseconds since the Unix epoch.
    pub modified_ms: u64,
}

/// Some objects, in the order of their names.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Listed {
    /// At most [`NAMES_MAX`] of them.
    pub objects: Vec<Stored>,
    /// Whether there are more behind the last one.
    pub more: bool,
}

/// An object store. A clone is another handle of it. Names are relative to the prefix of its URL; they have parts of
/// letters, digits, `-`, `_` and `.`, with `/` between them.
pub trait Objects: Clone + 'static {
    /// Stores an object, in place of one that has the name: all of it or nothing.
    fn put(&self, name: &str, content: Bytes) -> impl Future<Output = Result<(), ObjectError>>;

    /// The content of an object.
    fn get(&self, name: &str) -> impl Future<Output = Result<Bytes, ObjectError>>;

    /// The objects in a folder (which ends with `/`, or is empty) and below whose names come behind `after`, in order.
    /// `after` is a whole name, whether there is such an object or not; if it is empty, the first objects come. A call
    /// that begins after a `put` or `delete` was answered sees its effect.
    fn list(&self, folder: &str, after: &str) -> impl Future<Output = Result<Listed, ObjectError>>;

    /// Deletes an object, if there is one.
    fn delete(&self, name: &str) -> impl Future<Output = Result<(), ObjectError>>;

    /// Deletes up to [`NAMES_MAX`] objects in any order, with one request if the store can. After an error, any of them
    /// may remain.
    fn delete_batch(&self, names: &[&str]) -> impl Future<Output = Result<(), ObjectError>> {
        async move {
            for name in names {
                self.delete(name).await?;
            }
            Ok(())
        }
    }
}
