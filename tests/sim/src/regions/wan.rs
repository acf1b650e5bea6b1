//! The network between regions. It delays, reorders, loses and replays frames, and its links can be cut.
//!
//! To a region's world these frames are client traffic, whose client id encodes a [`Hop`].

use super::simulation::Simulation;
use super::upgrade::as_old_release;
use crate::cluster::CoreAddr;
use evenkeel_host::Runtime;
use evenkeel_wire::message::{MergeRows, RegionRequest};
use evenkeel_wire::{Frame, decode, frame};
use std::collections::BTreeMap;
use std::rc::Rc;

/// How long a gateway takes to notice a lost connection.
const RESET_MS: u64 = 300;
/// Long enough for a tombstone to be purged, or for an epoch to end.
const REPLAY_MS_MAX: u64 = 8_000;

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum HopKind {
    Request = 1,
    Response,
    /// The connection of the frame's call is lost.
    Reset,
}

/// The envelope of a frame between gateways, each given by region and node.
#[derive(Clone, Copy)]
pub struct Hop {
    pub kind: HopKind,
    pub from: (usize, usize),
    pub to: (usize, usize),
}

impl Hop {
    pub fn encode(self) -> u64 {
        let Hop { kind, from, to } = self;
        u64::from_be_bytes([kind as usize, from.0, from.1, to.0, to.1, 0, 0, 0].map(|field| field as u8))
    }

    /// `None` for the id of a client.
    pub fn decode(client: u64) -> Option<Hop> {
        let fields = client.to_be_bytes().map(usize::from);
        let kind = [HopKind::Request, HopKind::Response, HopKind::Reset][fields[0].checked_sub(1)?];
        Some(Hop { kind, from: (fields[1], fields[2]), to: (fields[3], fields[4]) })
    }

    pub fn reverse(self, kind: HopKind) -> Hop {
        Hop { kind, from: self.to, to: self.from }
    }
}

/// What one direction of a link drops.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Cut {
    All,
    /// Only batches of rows, so that watermarks still pass.
    Rows,
}

/// The state of all links. A rate of 0 means never.
#[derive(Default)]
pub struct Wan {
    pub cuts: BTreeMap<(usize, usize), Cut>,
    /// A frame takes between this and twice as long.
    pub delay_ms: u64,
    pub loss_once_in: u64,
    pub replay_once_in: u64,
    /// The region whose gateways behave like those of release 0.3.0.
    pub old_region: Option<usize>,
    /// All batches of rows so far, delivered or not.
    batches: Vec<(Hop, Frame)>,
}

impl Simulation {
    /// Decides the fate of a frame that has left a region.
    pub fn carry(self: &Rc<Self>, hop: Hop, frame: Frame) {
        let mut wan = self.wan.borrow_mut();
        let (hop, frame) =
            if wan.old_region == Some(hop.from.0) { as_old_release(hop, frame) } else { (hop, frame) };
        let is_batch = self.inspect_batch(&frame).is_some();
        if is_batch {
            wan.batches.push((hop, frame.clone()));
        }
        if hop.kind == HopKind::Request && self.once_in(wan.replay_once_in) {
            self.seen.note("request replayed");
            self.deliver(hop, frame.clone(), self.below(REPLAY_MS_MAX));
        }
        let is_cut = wan.cuts.get(&(hop.from.0, hop.to.0)).is_some_and(|cut| *cut == Cut::All || is_batch);
        if !is_cut && !self.once_in(wan.loss_once_in) && self.world(hop.to.0).is_working(hop.to.1) {
            return self.deliver(hop, frame, wan.delay_ms + self.below(wan.delay_ms + 1));
        }
        if hop.kind == HopKind::Request {
            self.deliver(hop.reverse(HopKind::Reset), frame, RESET_MS);
        } else {
            self.seen.note("response lost");
            self.deliver(Hop { kind: HopKind::Reset, ..hop }, frame, RESET_MS);
        }
    }

    /// Records the coverage of a batch of rows; `None` for any other frame.
    fn inspect_batch(&self, envelope: &Frame) -> Option<()> {
        let request = &decode::<RegionRequest>(envelope).ok()?.call.request;
        let request = frame::open(envelope.body.slice_ref(request)).ok()?;
        let batch = decode::<MergeRows>(&request).ok()?;
        for row in batch.rows.iter().filter(|_| batch.is_resync) {
            self.seen.note(if row.item.is_some() { "item resynced" } else { "tombstone resynced" });
        }
        Some(())
    }

    fn deliver(self: &Rc<Self>, hop: Hop, frame: Frame, after_ms: u64) {
        let sim = self.clone();
        self.runtime.spawn(async move {
            sim.sleep(after_ms).await;
            sim.world(hop.to.0).call(hop.encode(), CoreAddr { node: hop.to.1, core: 0 }, frame);
        });
    }

    /// Cuts one direction of a link.
    pub fn cut(&self, from: usize, to: usize, cut: Cut) {
        self.trace(from, format_args!("link to region {to} cut: {cut:?}"));
        self.wan.borrow_mut().cuts.insert((from, to), cut);
    }

    /// Cuts all links of a region.
    pub fn isolate(&self, region: usize) {
        for other in (0..self.regions.len()).filter(|&other| other != region) {
            self.cut(region, other, Cut::All);
            self.cut(other, region, Cut::All);
        }
    }

    /// Restores all links of a region.
    pub fn reconnect(&self, region: usize) {
        self.trace(region, format_args!("links restored"));
        self.wan.borrow_mut().cuts.retain(|&(from, to), _| from != region && to != region);
    }

    /// Delivers again every batch that was ever sent over a link, as a deposed leader might.
    pub fn replay(self: &Rc<Self>, from: usize, to: usize) {
        let batches = self.wan.borrow().batches.clone();
        for (hop, frame) in batches.into_iter().filter(|(hop, _)| (hop.from.0, hop.to.0) == (from, to)) {
            self.deliver(hop, frame, 0);
        }
    }
}
