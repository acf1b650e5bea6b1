//! Owned copies of archived values.

/// Implements `From<&ArchivedT>` for types that derive rkyv's `Deserialize`. The archived type is named, because an impl
/// for `rkyv::Archived<T>` would conflict with every `From<&U>` in other crates.
#[macro_export]
macro_rules! from_archived {
    ($($archived:ident as $name:ident),* $(,)?) => {$(
        impl From<&$archived> for $name {
            fn from(archived: &$archived) -> $name {
                let Ok(owned) = rkyv::deserialize::<$name, rkyv::rancor::Panic>(archived);
                owned
            }
        }
    )*};
}
