//! The stored numbers behind the floats that serde has buffered.
//!
//! For `tag`, `untagged` and `flatten`, serde reads values into a buffer before it knows their types. The buffer has no
//! decimal type, and a string in place of a number would break `f64` fields and change the variant of an untagged enum.
//! So a number is buffered as a float, and a decimal field looks its digits up here. The table is thread-local because
//! serde passes no context through its buffer. It lives for one synchronous call.

use evenkeel_model::Number;
use std::cell::RefCell;
use std::collections::BTreeMap;

/// Numbers by the bits of the nearest float; `None` where different numbers share one.
type Floats = BTreeMap<u64, Option<Number>>;

thread_local! {
    static FLOATS: RefCell<Floats> = const { RefCell::new(BTreeMap::new()) };
}

/// The deserialization of one item. A `Deserialize` implementation may read another item, so the outer table is kept.
pub(super) struct Scope(Floats);

impl Scope {
    pub(super) fn enter() -> Scope {
        Scope(FLOATS.take())
    }
}

impl Drop for Scope {
    fn drop(&mut self) {
        FLOATS.set(std::mem::take(&mut self.0));
    }
}

/// Records that a number was given to serde as this float.
pub(super) fn record(float: f64, number: Number) {
    FLOATS.with_borrow_mut(|floats| {
        floats.entry(float.to_bits()).or_insert(Some(number)).take_if(|earlier| *earlier != number);
    });
}

/// The number that a float stands for in the item being deserialized; `None` if it comes from elsewhere.
///
/// # Errors
/// Several numbers of the item round to this float.
#[doc(hidden)]
pub fn stored_number(float: f64) -> Result<Option<Number>, String> {
    match FLOATS.with_borrow(|floats| floats.get(&float.to_bits()).copied()) {
        Some(None) => Err(format!(
            "a Decimal cannot be read exactly: several numbers of the item round to {float}, and serde buffers them \
             as floats; move the field out of the tagged, untagged or flattened type"
        )),
        found => Ok(found.flatten()),
    }
}
