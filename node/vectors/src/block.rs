//! The codes of rows with adjacent keys.

use crate::Metric;
use crate::kernels::{LANES, code_bytes, dot, rotate, squared_distance};
use std::ops::Range;
use std::rc::Rc;

/// The lengths whose products fit into an `f32`.
const SAFE_LENGTHS: Range<f64> = 1e-15..1e15;

/// The point from which a block's vectors are coded. A poor one widens the error bounds, which costs only row reads.
#[derive(Clone)]
pub struct Centre {
    metric: Metric,
    pub(crate) point: Rc<[f64]>,
}

impl Centre {
    /// The mean of a sample, or `nearby` if that is about as good: a search prepares its query anew for each centre.
    pub fn of(metric: Metric, dimensions: usize, sample: &[Vec<f32>], nearby: Option<&Centre>) -> Centre {
        let mut mean = vec![0.0; dimensions];
        let mut squares = 0.0;
        let share = 1.0 / sample.len().max(1) as f64;
        for vector in sample.iter().map(|vector| metric.widen(vector)) {
            squares += dot(&vector, &vector) * share;
            mean.iter_mut().zip(vector).for_each(|(mean, x)| *mean += x * share);
        }
        // The mean of a small sample is itself off by about `share` of the variance.
        let tolerance = (squares - dot(&mean, &mean)) * (0.1 + 2.0 * share);
        let nearby = nearby.filter(|nearby| squared_distance(&nearby.point, &mean) <= tolerance);
        nearby.cloned().unwrap_or_else(|| Centre { metric, point: mean.into() })
    }
}

/// The correction terms of [`LANES`] codes. A *residual* is a vector minus the centre.
#[derive(Clone)]
pub(crate) struct Corrections {
    /// The residual's length. NaN if it is extreme, so that the row is always read.
    pub length: [f32; LANES],
    /// Turns the product of a unit vector with the code's signs into an estimate of its cosine with the residual.
    pub scale: [f32; LANES],
    /// The residual's product with itself for the Euclidean distance, and otherwise with the centre.
    pub product: [f32; LANES],
    /// One bit for each slot that holds a row.
    pub live: u64,
}

/// Where a row's key and attributes are in [`Block::text`].
#[derive(Clone)]
struct Slot {
    start: u32,
    key_bytes: u16,
    attribute_bytes: u16,
}

/// Codes, keys and filter attributes. Slots are never reused: the owner rebuilds a block after many writes.
#[derive(Clone)]
pub struct Block {
    centre: Centre,
    /// For each group of slots, the first byte of all codes, then the second, and so on.
    pub(crate) codes: Vec<[u8; LANES]>,
    pub(crate) corrections: Vec<Corrections>,
    slots: Vec<Slot>,
    /// The live slots in key order.
    pub(crate) order: Vec<u16>,
    text: Vec<u8>,
}

impl Block {
    pub fn new(centre: Centre) -> Block {
        let (codes, corrections, slots, order, text) = Default::default();
        Block { centre, codes, corrections, slots, order, text }
    }

    /// The centre, for a neighbouring block to share.
    pub fn centre(&self) -> &Centre {
        &self.centre
    }

    /// The number of live rows.
    pub fn row_count(&self) -> usize {
        self.order.len()
    }

    pub fn code_bytes(&self) -> usize {
        code_bytes(self.centre.point.len())
    }

    /// Allocated memory, as if the centre were not shared.
    pub fn memory_bytes(&self) -> usize {
        fn of<T>(vector: &Vec<T>) -> usize {
            vector.capacity() * size_of::<T>()
        }
        let rows = of(&self.slots) + of(&self.order) + of(&self.text);
        size_of::<Block>() + size_of_val(&*self.centre.point) + of(&self.codes) + of(&self.corrections) + rows
    }

    /// Adds or replaces a row.
    ///
    /// # Panics
    /// After 65,536 calls, or if the key or the attributes have that many bytes.
    pub fn put(&mut self, key: &[u8], vector: &[f32], attributes: &[u8]) {
        let short = |count: usize| u16::try_from(count).expect("the caller keeps to the limits");
        self.remove(key);
        self.push_code(vector);
        self.order.insert(self.rank(key), short(self.slots.len()));
        let key_bytes = short(key.len());
        let attribute_bytes = short(attributes.len());
        self.slots.push(Slot { start: self.text.len() as u32, key_bytes, attribute_bytes });
        reserve(&mut self.text, key.len() + attributes.len());
        self.text.extend(key.iter().chain(attributes));
    }

    fn push_code(&mut self, vector: &[f32]) {
        let group = self.slots.len() / LANES;
        let lane = self.slots.len() % LANES;
        let bytes = self.code_bytes();
        if lane == 0 {
            reserve(&mut self.codes, bytes);
            self.codes.resize((group + 1) * bytes, [0; LANES]);
            reserve(&mut self.corrections, 1);
            let [length, scale, product] = [[0.0; LANES]; 3];
            self.corrections.push(Corrections { length, scale, product, live: 0 });
        }
        let Centre { metric, point } = &self.centre;
        let mut residual = metric.widen(vector);
        residual.iter_mut().zip(point.iter()).for_each(|(x, centre)| *x -= centre);
        let product = dot(&residual, if *metric == Metric::Euclidean { &residual } else { point });
        let (length, direction) = rotate(residual);
        let mut alignment = 0.0;
        for (code, eight) in self.codes[group * bytes..].iter_mut().zip(direction.as_chunks::<8>().0) {
            code[lane] = eight.iter().rev().fold(0, |bits, x| bits << 1 | u8::from(*x > 0.0));
            alignment += eight.iter().map(|x| x.abs()).sum::<f32>();
        }
        let corrections = &mut self.corrections[group];
        corrections.live |= 1 << lane;
        if length > 0.0 {
            corrections.length[lane] = if SAFE_LENGTHS.contains(&length) { length as f32 } else { f32::NAN };
            (corrections.scale[lane], corrections.product[lane]) = (alignment.recip(), product as f32);
        }
    }

    /// Removes a row, if it is there.
    pub fn remove(&mut self, key: &[u8]) {
        let rank = self.rank(key);
        if self.key_at(rank) == Some(key) {
            let slot = usize::from(self.order.remove(rank));
            self.corrections[slot / LANES].live &= !(1 << (slot % LANES));
        }
    }

    /// The number of rows with smaller keys.
    pub fn rank(&self, key: &[u8]) -> usize {
        self.order.partition_point(|slot| self.row(*slot).0 < key)
    }

    /// The key with this rank.
    pub fn key_at(&self, rank: usize) -> Option<&[u8]> {
        self.order.get(rank).map(|slot| self.row(*slot).0)
    }

    /// The key and the attributes in a slot.
    pub fn row(&self, slot: u16) -> (&[u8], &[u8]) {
        let slot = &self.slots[usize::from(slot)];
        let (key, rest) = self.text[slot.start as usize..].split_at(slot.key_bytes.into());
        (key, &rest[..slot.attribute_bytes.into()])
    }
}

/// Grows by an eighth, because doubling would leave a quarter of the memory budget unused.
fn reserve<T>(vector: &mut Vec<T>, more: usize) {
    if vector.capacity() - vector.len() < more {
        vector.reserve_exact(more.max(vector.len() / 8));
    }
}
