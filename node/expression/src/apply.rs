//! Applies an update: reads all operands from the old item, then writes the changes path by path.
//!
//! Writes run in path order, not expression order, so that elements appended to a list end up in index order. Removals
//! run last and in reverse, so that every index refers to the old item.

use crate::codec::UpdateView;
use crate::draft::Draft;
use crate::path::ArchivedPath;
use crate::update::{ArchivedAction, ArchivedSetOperand};
use evenkeel_model::compact::{Decoded, Elements, Item, Kind, List, Value, Writer};
use evenkeel_model::limits::{ITEM_BYTES_MAX, NESTING_LEVELS_MAX};
use evenkeel_model::number::NumberError;
use evenkeel_model::{Attributes, ItemView, Number};
use smallvec::SmallVec;
use std::borrow::Cow;
use std::cmp::Ordering;

/// Maximum total operand size of one update: a few times the item limit. More could only produce an oversized item.
const OPERAND_BYTES_MAX: usize = 8 * ITEM_BYTES_MAX;
/// Enough for `list_append(if_not_exists(list, :empty), :more)`.
const UNMEASURED_OPERANDS_MAX: usize = 4;

/// Why an update failed. The messages are DynamoDB's.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum UpdateError {
    /// A path leads through something that is missing, or that is not a map or list.
    #[error("The document path provided in the update expression is invalid for update")]
    Path,
    /// An operand's path does not exist.
    #[error("The provided expression refers to an attribute that does not exist in the item")]
    Missing,
    /// An operand has the wrong type for its operation.
    #[error("An operand in the update expression has an incorrect data type")]
    OperandType,
    /// The new item is over the limit.
    #[error("Item size to update has exceeded the maximum allowed size")]
    TooLarge,
    /// The new item nests too deep.
    #[error(
        "Nesting Levels have exceeded supported limits: Attributes in the item have nested levels beyond supported limit"
    )]
    Nesting,
    /// A sum cannot be stored.
    #[error(transparent)]
    Number(#[from] NumberError),
}

/// An encoded value, or why there is none.
type Operand<'a> = Result<Cow<'a, [u8]>, UpdateError>;

impl UpdateView<'_> {
    /// Returns the updated item. A missing item is created from the key attributes in `key`, unless the update only
    /// removes.
    ///
    /// # Errors
    /// See [`UpdateError`]; nothing was changed.
    pub fn apply(
        &self,
        item: Option<&ItemView<'_>>,
        key: &ItemView<'_>,
    ) -> Result<Option<Attributes>, UpdateError> {
        let updated = self.updated(item.map(Item::from).as_ref(), &key.into())?;
        Ok(updated.map(|item| Item::read(&item).expect("it was just encoded").to_attributes()))
    }

    /// The same for compact items. The result is valid and measured, but not stamped.
    #[doc(hidden)]
    pub fn updated(&self, item: Option<&Item<'_>>, key: &Item<'_>) -> Result<Option<Vec<u8>>, UpdateError> {
        let before = item.unwrap_or(key).root();
        let mut operands = self.operands(before)?;
        let mut writes = Vec::with_capacity(self.update.actions.len());
        let mut removed = Vec::new();
        for action in self.update.actions.iter() {
            match action {
                ArchivedAction::Set(_, operand) => {
                    writes.push((action, take(&mut operands, (*operand).into())?))
                }
                // If there is no item, there is nothing to remove, however long the path.
                ArchivedAction::Remove(_) | ArchivedAction::Delete(..) if item.is_none() => {}
                ArchivedAction::Remove(path) => removed.push(path.steps()),
                ArchivedAction::Add(path, constant) | ArchivedAction::Delete(path, constant) => {
                    let operand = encoded(|writer| writer.archived(constant));
                    check_type(action, path.find(before), value_of(&operand).kind())?;
                    writes.push((action, operand.into()));
                }
            }
        }
        if item.is_none() && writes.is_empty() && !self.update.actions.is_empty() {
            return Ok(None);
        }
        writes.sort_by_key(|(action, _)| action.path().steps());
        let mut draft = Draft::Borrowed(before);
        let mut merged_bytes = 0;
        for (action, operand) in &writes {
            let path = action.path().steps();
            // A native client's program may name one large set any number of times.
            if merged_bytes > OPERAND_BYTES_MAX {
                return Err(UpdateError::TooLarge);
            }
            let place = draft.at(path).ok_or(UpdateError::Path)?;
            // It may also write below what it has written. Rejecting that depth here bounds the draft's recursion.
            if path.len() > NESTING_LEVELS_MAX + 1 && !matches!(action, ArchivedAction::Delete(..)) {
                return Err(UpdateError::Nesting);
            }
            merged_bytes += place.value().and_then(Value::members).map_or(0, |set| set.encoded().len());
            if write(place, action, value_of(operand))? == WrittenValue::Nothing {
                removed.push(path);
            }
        }
        removed.sort_unstable();
        for path in removed.into_iter().rev() {
            *draft.at(path).ok_or(UpdateError::Path)? = Draft::Absent;
        }
        let added_bytes = writes.iter().map(|(action, operand)| action.path().root().len() + operand.len());
        self.checked(draft.to_item(before.encoded().len() + added_bytes.sum::<usize>())).map(Some)
    }

    /// The item, if it may be stored. An attribute that the update did not write may nest one level deeper than a
    /// written one, because older items do.
    fn checked(&self, updated: Vec<u8>) -> Result<Vec<u8>, UpdateError> {
        let item = Item::read(&updated).expect("it was just encoded");
        if item.header().item_bytes as usize > ITEM_BYTES_MAX {
            return Err(UpdateError::TooLarge);
        }
        // Hundreds of actions may write to one large attribute, which must be visited only once.
        let mut written: SmallVec<[&str; 8]> =
            self.update.actions.iter().map(|action| action.path().root()).collect();
        written.sort_unstable();
        written.dedup();
        if written
            .iter()
            .filter_map(|name| item.get(name))
            .any(|value| !value.nests_at_most(NESTING_LEVELS_MAX))
        {
            return Err(UpdateError::Nesting);
        }
        Ok(updated)
    }

    /// The values of the operands, in order. An operand without a value is an error only where it is used.
    fn operands<'a>(&self, before: Value<'a>) -> Result<Vec<Option<Operand<'a>>>, UpdateError> {
        let mut values = Vec::with_capacity(self.update.operands.len());
        // Measuring visits every element. A few operands cannot multiply the item enough to be worth that.
        let is_measured = self.update.operands.len() > UNMEASURED_OPERANDS_MAX;
        let mut bytes = 0;
        for operand in self.update.operands.iter() {
            let found = |path: &ArchivedPath| path.find(before).map(|value| Cow::Borrowed(value.encoded()));
            let mut take = |number: &rkyv::Archived<u16>| take(&mut values, (*number).into());
            let value = match operand {
                ArchivedSetOperand::Path(path) => found(path).ok_or(UpdateError::Missing),
                ArchivedSetOperand::Value(value) => Ok(encoded(|writer| writer.archived(value)).into()),
                ArchivedSetOperand::IfNotExists(path, other) => found(path).map_or(take(other), Ok),
                ArchivedSetOperand::ListAppend(a, b) => combine(take(a), take(b), append),
                ArchivedSetOperand::Plus(a, b) => {
                    combine(take(a), take(b), |a, b| compute(a, b, Number::checked_add))
                }
                ArchivedSetOperand::Minus(a, b) => {
                    combine(take(a), take(b), |a, b| compute(a, b, Number::checked_sub))
                }
            };
            bytes +=
                value.as_ref().ok().filter(|_| is_measured).map_or(0, |value| value_of(value).size_bytes());
            if bytes > OPERAND_BYTES_MAX {
                return Err(UpdateError::TooLarge);
            }
            values.push(Some(value));
        }
        Ok(values)
    }
}

fn take<'a>(operands: &mut [Option<Operand<'a>>], number: u16) -> Operand<'a> {
    operands[usize::from(number)].take().expect("checked: stands before, and is taken once")
}

fn encoded(write: impl FnOnce(&mut Writer)) -> Vec<u8> {
    let mut writer = Writer::default();
    write(&mut writer);
    writer.into_values()
}

fn value_of(encoded: &[u8]) -> Value<'_> {
    Elements(encoded).next().expect("an operand is one value")
}

fn combine<'a>(
    a: Operand<'_>,
    b: Operand<'_>,
    operation: impl FnOnce(Value<'_>, Value<'_>) -> Result<Vec<u8>, UpdateError>,
) -> Operand<'a> {
    operation(value_of(&a?), value_of(&b?)).map(Cow::Owned)
}

fn append(a: Value<'_>, b: Value<'_>) -> Result<Vec<u8>, UpdateError> {
    let (Decoded::L(a), Decoded::L(b)) = (a.decode(), b.decode()) else {
        return Err(UpdateError::OperandType);
    };
    Ok(encoded(|writer| writer.container(Kind::List, [a.encoded(), b.encoded()], Writer::copy)))
}

fn compute(
    a: Value<'_>,
    b: Value<'_>,
    operation: fn(&Number, &Number) -> Result<Number, NumberError>,
) -> Result<Vec<u8>, UpdateError> {
    let (a, b) = a.number().zip(b.number()).ok_or(UpdateError::OperandType)?;
    let result = operation(&a, &b)?;
    Ok(encoded(|writer| writer.number(&result)))
}

/// `ADD` takes a number or a set, and `DELETE` a set, of the type of the value at the path.
fn check_type(action: &ArchivedAction, found: Option<Value<'_>>, operand: Kind) -> Result<(), UpdateError> {
    let is_allowed =
        operand.member().is_some() || operand == Kind::Number && matches!(action, ArchivedAction::Add(..));
    if is_allowed && found.is_none_or(|found| found.kind() == operand) {
        Ok(())
    } else {
        Err(UpdateError::OperandType)
    }
}

/// The value that a write leaves at its path.
#[derive(PartialEq)]
enum WrittenValue {
    Something,
    /// An emptied set, which is still to be removed.
    Nothing,
}

fn write<'a>(
    place: &mut Draft<'a>,
    action: &ArchivedAction,
    operand: Value<'a>,
) -> Result<WrittenValue, UpdateError> {
    let deletes = matches!(action, ArchivedAction::Delete(..));
    if matches!(action, ArchivedAction::Set(..)) || !place.exists() {
        if !deletes {
            *place = Draft::Borrowed(operand);
        }
        return Ok(WrittenValue::Something);
    }
    let found =
        place.value().filter(|found| found.kind() == operand.kind()).ok_or(UpdateError::OperandType)?;
    let result = match found.members().zip(operand.members()) {
        Some((set, others)) => merge(found.kind(), set, others, deletes),
        None => Some(compute(found, operand, Number::checked_add)?),
    };
    let Some(result) = result else { return Ok(WrittenValue::Nothing) };
    *place = Draft::Computed(result);
    Ok(WrittenValue::Something)
}

/// The union or the difference of two sets, in one pass over both; `None` if it is empty.
fn merge(kind: Kind, set: List<'_>, others: List<'_>, deletes: bool) -> Option<Vec<u8>> {
    let mut writer = Writer::default();
    let mut rest = set.iter();
    let mut is_empty = true;
    let open = writer.open_for(set.encoded().len());
    let mut keep = |members: &[u8]| {
        is_empty &= members.is_empty();
        writer.copy(members);
    };
    for other in others.iter() {
        while let Some((member, after)) = Value::split(rest.0) {
            match member.order(other) {
                Some(Ordering::Less) => keep(member.encoded()),
                Some(Ordering::Equal) => {}
                _ => break,
            }
            rest = Elements(after);
        }
        if !deletes {
            keep(other.encoded());
        }
    }
    keep(rest.0);
    writer.close(open, kind);
    (!is_empty).then(|| writer.into_values())
}
