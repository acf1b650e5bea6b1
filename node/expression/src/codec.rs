//! Program serialization: the sender encodes with rkyv, and the executing node validates.

use crate::condition::{ArchivedCondition, Condition};
use crate::evaluate::Evaluator;
use crate::update::{ArchivedUpdate, Update};
use evenkeel_model::ItemView;
use evenkeel_model::compact::Item;
use evenkeel_model::limits::NESTING_LEVELS_READ_MAX;
use rkyv::api::high::{HighSerializer, HighValidator};
use rkyv::bytecheck::CheckBytes;
use rkyv::ser::allocator::ArenaHandle;
use rkyv::validation::Validator;
use rkyv::validation::archive::ArchiveValidator;
use rkyv::validation::shared::SharedValidator;
use rkyv::{Portable, Serialize, rancor};

/// How deep the archive of a program nests: a value in a list of operands of a list of tests.
const ARCHIVE_DEPTH_MAX: usize = 2 * NESTING_LEVELS_READ_MAX + 12;
/// Maximum program size: an expression, its values and the encoding overhead.
const PROGRAM_BYTES_MAX: usize = 8 * 1024 * 1024;

/// Why bytes are not a program.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ProgramError {
    /// More than any expression needs.
    #[error("a compiled expression of {0} bytes exceeds {PROGRAM_BYTES_MAX} bytes")]
    TooLarge(usize),
    /// The archive is malformed.
    #[error("malformed compiled expression: {0}")]
    Malformed(String),
    /// The archive holds a program that cannot be run.
    #[error("invalid compiled expression: it contains an illegal path, value or reference")]
    Invalid,
}

pub(crate) fn encode(
    program: &impl for<'a> Serialize<HighSerializer<Vec<u8>, ArenaHandle<'a>, rancor::Panic>>,
) -> Vec<u8> {
    let result: Result<Vec<u8>, rancor::Panic> = rkyv::api::high::to_bytes_in(program, Vec::new());
    match result {
        Ok(bytes) => bytes,
    }
}

pub(crate) fn access<T>(bytes: &[u8]) -> Result<&T, ProgramError>
where
    T: Portable + for<'a> CheckBytes<HighValidator<'a, rancor::Error>>,
{
    if bytes.len() > PROGRAM_BYTES_MAX {
        return Err(ProgramError::TooLarge(bytes.len()));
    }
    let depth = std::num::NonZeroUsize::new(ARCHIVE_DEPTH_MAX);
    let mut validator =
        Validator::new(ArchiveValidator::with_max_depth(bytes, depth), SharedValidator::new());
    rkyv::api::access_with_context::<T, _, rancor::Error>(bytes, &mut validator)
        .map_err(|error| ProgramError::Malformed(error.to_string()))
}

impl Condition {
    /// The condition as bytes.
    pub fn encode(&self) -> Vec<u8> {
        encode(self)
    }
}

impl Update {
    /// The update as bytes.
    pub fn encode(&self) -> Vec<u8> {
        encode(self)
    }
}

/// A checked condition, which is run in place.
#[derive(Clone, Copy)]
pub struct ConditionView<'a> {
    condition: &'a ArchivedCondition,
    encoded_bytes: usize,
}

impl<'a> ConditionView<'a> {
    /// Validates untrusted bytes.
    ///
    /// # Errors
    /// Anything that is not a condition which can be run.
    pub fn check(bytes: &'a [u8]) -> Result<ConditionView<'a>, ProgramError> {
        let condition: &ArchivedCondition = access(bytes)?;
        if condition.is_valid() {
            Ok(ConditionView { condition, encoded_bytes: bytes.len() })
        } else {
            Err(ProgramError::Invalid)
        }
    }

    /// Whether the condition holds for an item, or for no item.
    pub fn holds(&self, item: Option<&ItemView<'_>>) -> bool {
        self.matches(item.map(Item::from).as_ref())
    }

    /// The same for a compact item.
    #[doc(hidden)]
    pub fn matches(&self, item: Option<&Item<'_>>) -> bool {
        self.evaluator().matches(item)
    }

    /// Prepares the condition for many items, or for evaluation in steps.
    #[doc(hidden)]
    pub fn evaluator(&self) -> Evaluator<'a> {
        Evaluator::new(self.condition)
    }

    /// The program's length, which bounds the work on its constants.
    #[doc(hidden)]
    pub fn encoded_bytes(&self) -> usize {
        self.encoded_bytes
    }
}

/// A checked update.
#[derive(Clone, Copy)]
pub struct UpdateView<'a> {
    pub(crate) update: &'a ArchivedUpdate,
    encoded_bytes: usize,
}

impl<'a> UpdateView<'a> {
    /// Validates untrusted bytes.
    ///
    /// # Errors
    /// Anything that is not an update which can be run.
    pub fn check(bytes: &'a [u8]) -> Result<UpdateView<'a>, ProgramError> {
        let update: &ArchivedUpdate = access(bytes)?;
        if update.is_valid() {
            Ok(UpdateView { update, encoded_bytes: bytes.len() })
        } else {
            Err(ProgramError::Invalid)
        }
    }

    /// The program's length, which bounds the work on its constants.
    #[doc(hidden)]
    pub fn encoded_bytes(&self) -> usize {
        self.encoded_bytes
    }
}
