//! The key range that a child partition owns in a shared memtable and tree. A split moves no data; it only assigns
//! ranges.

use std::rc::Rc;

/// A range of keys; all keys by default.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct KeyBounds {
    /// The lower bound, inclusive.
    pub(crate) lower: Rc<[u8]>,
    /// The upper bound, exclusive; `None` if there is none.
    pub(crate) upper: Option<Rc<[u8]>>,
}

impl KeyBounds {
    /// Intersects a range with this one. If they are disjoint, the result's end is not after its start.
    pub(crate) fn within<'a>(
        &'a self,
        lower: &'a [u8],
        upper: Option<&'a [u8]>,
    ) -> (&'a [u8], Option<&'a [u8]>) {
        let upper = match (self.upper.as_deref(), upper) {
            (Some(own), Some(requested)) => Some(own.min(requested)),
            (own, requested) => own.or(requested),
        };
        (lower.max(&self.lower), upper)
    }

    /// Splits this range at `key`, which goes to the right part.
    pub(crate) fn split(&self, key: &[u8]) -> [KeyBounds; 2] {
        let KeyBounds { lower, upper } = self.clone();
        let key: Rc<[u8]> = Rc::from(key);
        [KeyBounds { lower, upper: Some(Rc::clone(&key)) }, KeyBounds { lower: key, upper }]
    }

    /// Narrows a range to its intersection with this one.
    pub(crate) fn narrow(&self, lower: &mut Vec<u8>, upper: &mut Option<Vec<u8>>) {
        if lower[..] < self.lower[..] {
            *lower = self.lower.to_vec();
        }
        if let Some(own) = self.upper.as_deref()
            && upper.as_deref().is_none_or(|requested| own < requested)
        {
            *upper = Some(own.to_vec());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn bound() -> impl Strategy<Value = Vec<u8>> {
        prop::collection::vec(0u8..3, 0..3)
    }

    proptest! {
        #[test]
        fn a_range_keeps_the_keys_that_are_inside(
            own in (bound(), prop::option::of(bound())),
            requested in (bound(), prop::option::of(bound())),
            key in bound(),
        ) {
            let bounds = KeyBounds { lower: Rc::from(&own.0[..]), upper: own.1.as_deref().map(Rc::from) };
            let holds = |lower: &[u8], upper: Option<&[u8]>| {
                &key[..] >= lower && upper.is_none_or(|upper| &key[..] < upper)
            };
            let is_inside = holds(&own.0, own.1.as_deref()) && holds(&requested.0, requested.1.as_deref());
            let (lower, upper) = bounds.within(&requested.0, requested.1.as_deref());
            prop_assert_eq!(holds(lower, upper), is_inside);
            let (mut lower, mut upper) = requested.clone();
            bounds.narrow(&mut lower, &mut upper);
            prop_assert_eq!(holds(&lower, upper.as_deref()), is_inside);
        }
    }
}
