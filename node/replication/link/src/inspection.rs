//! Wire format of the members' reports on their content and logs.

use evenkeel_host::BLOCK_BYTES;
use evenkeel_model::Slot;
use evenkeel_partition::{Body, ConsistencyDigest};
use evenkeel_storage::ConsistencyPoint;
use evenkeel_storage::space::{Extent, PageKind, PageReference, RootReference};
use evenkeel_storage::tree::{DividedRange, compare::KeyRange};
use evenkeel_wire::BODY_BYTES_MAX;
use rkyv::{Archive, Serialize};
use std::rc::Rc;

/// A report or query about a member's content or log.
#[derive(Archive, Serialize, Clone, Debug)]
pub enum Finding {
    /// The sender's content is damaged.
    Damaged,
    /// The receiver's content differs from the majority's.
    Differs,
    /// Requests the receiver's state at its last consistency point.
    MarkWanted {
        /// Whether the receiver should pin the trees of its next consistency points.
        keep: bool,
    },
    /// The sender's state at its last consistency point.
    Marked {
        /// The consistency point.
        slot: Slot,
        /// The content hash there.
        content_hash: u128,
        /// The root of its tree, if that is kept and not empty.
        root: Option<TreeRoot>,
        /// No other consistency point up to this slot can become its last one.
        passed: Slot,
    },
    /// Asks for a page of a tree that the receiver keeps.
    PageWanted { page: TreePage, is_leaf: bool },
    /// Such a page, in its on-disk form.
    Page(Vec<u8>),
    /// Two full replicas hold the log durably up to this slot.
    Held(Slot),
    /// The sender, a log replica, has a large backlog that it may not truncate yet.
    Crowded {
        /// It has truncated up to this slot.
        behind: Slot,
        /// How many bytes it holds.
        bytes: u64,
        /// How many it should hold at most.
        bytes_max: u64,
    },
    /// The bytes that the sender's memtables can still take; `None` if they have plenty of room again.
    Room(Option<u64>),
    /// Like `Marked`, for a tree whose blind runs leave the content hash unknown. From WAL version 10 on, like the next two.
    MarkedBlind { slot: Slot, passed: Slot },
    /// Requests the hashes of the parts of a key range at a consistency point.
    HashesWanted { point: Slot, lower: Vec<u8>, cuts: Vec<Vec<u8>>, upper: Option<Vec<u8>> },
    /// Those hashes, if the sender has them.
    Hashes { point: Slot, hashes: Option<Vec<u128>> },
}

/// Where a page of a tree is, and its checksum.
#[derive(Archive, Serialize, Clone, Copy, Debug)]
pub struct TreePage {
    pub first_block: u64,
    pub blocks: u32,
    /// The checksum of all its bytes.
    pub checksum: u64,
}

#[derive(Archive, Serialize, Clone, Copy, Debug)]
pub struct TreeRoot {
    pub page: TreePage,
    /// Levels of pages below it.
    pub height: u32,
    pub item_count: u64,
    pub item_bytes: u64,
    /// The sum of their hashes.
    pub content_hash: u128,
}

/// Converts a message body to a finding.
///
/// # Panics
/// If the body is of another kind.
pub fn finding(body: &Body) -> Finding {
    match body {
        Body::Damaged => Finding::Damaged,
        Body::Differs => Finding::Differs,
        Body::DigestRequest { keep } => Finding::MarkWanted { keep: *keep },
        &Body::Digest(ConsistencyDigest { point: ConsistencyPoint { slot, content_hash }, root, passed }) => {
            match content_hash {
                Some(content_hash) => {
                    Finding::Marked { slot, content_hash, root: root.as_ref().map(tree_root), passed }
                }
                None => Finding::MarkedBlind { slot, passed },
            }
        }
        Body::HashRequest { point, range } => {
            let DividedRange { range: KeyRange { lower, upper }, cuts } = DividedRange::clone(range);
            Finding::HashesWanted { point: *point, lower, cuts, upper }
        }
        Body::Hashes { point, hashes } => {
            Finding::Hashes { point: *point, hashes: hashes.as_deref().map(<[u128]>::to_vec) }
        }
        Body::PageWanted { page, kind } => {
            Finding::PageWanted { page: tree_page(page), is_leaf: *kind == PageKind::Leaf }
        }
        Body::Page(bytes) => Finding::Page(bytes.to_vec()),
        Body::Space { bytes } => Finding::Room(*bytes),
        Body::Held { upto } => Finding::Held(*upto),
        &Body::Crowded { behind, bytes, bytes_max } => Finding::Crowded { behind, bytes, bytes_max },
        Body::Consensus { .. } | Body::PieceRequest { .. } | Body::DeltaRequest { .. } | Body::Piece(_) => {
            unreachable!("these are messages of their own")
        }
    }
}

/// Decodes a finding; `None` if it is invalid.
pub fn read(finding: &ArchivedFinding) -> Option<Body> {
    Some(match finding {
        ArchivedFinding::Damaged => Body::Damaged,
        ArchivedFinding::Differs => Body::Differs,
        ArchivedFinding::MarkWanted { keep } => Body::DigestRequest { keep: *keep },
        ArchivedFinding::Marked { slot, content_hash, root, passed } => {
            let point = ConsistencyPoint { slot: slot.into(), content_hash: Some((*content_hash).into()) };
            let root = match root.as_ref() {
                Some(root) => Some(read_root(root)?),
                None => None,
            };
            Body::Digest(ConsistencyDigest { point, root, passed: passed.into() })
        }
        ArchivedFinding::MarkedBlind { slot, passed } => {
            let point = ConsistencyPoint { slot: slot.into(), content_hash: None };
            Body::Digest(ConsistencyDigest { point, root: None, passed: passed.into() })
        }
        ArchivedFinding::HashesWanted { point, lower, cuts, upper } => {
            let range = KeyRange { lower: lower.to_vec(), upper: upper.as_ref().map(|upper| upper.to_vec()) };
            let cuts = cuts.iter().map(|cut| cut.to_vec()).collect();
            Body::HashRequest { point: point.into(), range: Rc::new(DividedRange { range, cuts }) }
        }
        ArchivedFinding::Hashes { point, hashes } => {
            let hashes = hashes.as_ref().map(|hashes| hashes.iter().map(|&hash| u128::from(hash)).collect());
            Body::Hashes { point: point.into(), hashes }
        }
        ArchivedFinding::PageWanted { page, is_leaf } => {
            let kind = if *is_leaf { PageKind::Leaf } else { PageKind::Inner };
            Body::PageWanted { page: read_page(page)?, kind }
        }
        ArchivedFinding::Page(bytes) => Body::Page(Rc::from(&**bytes)),
        ArchivedFinding::Room(bytes) => Body::Space { bytes: bytes.as_ref().map(|&bytes| bytes.into()) },
        ArchivedFinding::Held(upto) => Body::Held { upto: upto.into() },
        ArchivedFinding::Crowded { behind, bytes, bytes_max } => {
            Body::Crowded { behind: behind.into(), bytes: (*bytes).into(), bytes_max: (*bytes_max).into() }
        }
    })
}

fn tree_page(page: &PageReference) -> TreePage {
    let Extent { first_block, blocks } = page.extent;
    TreePage { first_block, blocks, checksum: page.checksum }
}

fn tree_root(root: &RootReference) -> TreeRoot {
    let RootReference { page, height, item_count, item_bytes, hash_sum, .. } = *root;
    TreeRoot { page: tree_page(&page), height, item_count, item_bytes, content_hash: hash_sum }
}

/// A page that fits into a message.
fn read_page(page: &ArchivedTreePage) -> Option<PageReference> {
    let blocks = u32::from(page.blocks);
    let fits = (1..=BODY_BYTES_MAX / 2 / BLOCK_BYTES).contains(&(blocks as usize));
    let extent = Extent { first_block: page.first_block.into(), blocks };
    fits.then_some(PageReference { extent, checksum: page.checksum.into() })
}

fn read_root(root: &ArchivedTreeRoot) -> Option<RootReference> {
    Some(RootReference {
        page: read_page(&root.page)?,
        height: root.height.into(),
        // Its pages arrive decrypted.
        key_id: 0,
        item_count: root.item_count.into(),
        item_bytes: root.item_bytes.into(),
        hash_sum: root.content_hash.into(),
    })
}
