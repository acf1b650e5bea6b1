//! Which groups a core has, and which of them somebody has to look at, for what.
//!
//! Thousands of groups are idle. So nobody who looks for something goes through all of them: a group enters here when it
//! comes to the core, says after each step how it stands, and leaves when it goes. Lists are in order, so that a
//! simulated run repeats itself.

use crate::hub::suspects::Suspects;
use evenkeel_model::PartitionId;
use std::cell::RefCell;
use std::collections::BTreeSet;
use std::rc::{Rc, Weak};

/// Groups, in order.
pub(crate) type Ids = BTreeSet<PartitionId>;

/// How a group stands, as far as somebody looks for it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Stand {
    /// The version of its members, if it is led from here.
    pub led: Option<u32>,
    /// It is led from here, and the last change of its members is not proven yet.
    pub is_unsettled: bool,
    /// As far as the member here knows, it is none.
    pub is_outside: bool,
    /// Its leader may not be able to answer, or the member here may have missed that it is none any more. Also groups at
    /// work are restless now and then.
    pub is_restless: bool,
    /// The content here is damaged.
    pub is_damaged: bool,
}

/// The groups of a core.
#[derive(Default)]
pub(crate) struct Roster {
    /// All of them.
    pub here: Ids,
    /// Those that stand so, see [`Stand`].
    pub led: Ids,
    pub unsettled: Ids,
    pub outside: Ids,
    pub restless: Ids,
    pub damaged: Ids,
    /// Those that have stopped, because the engine refused what they had decided.
    pub halted: Ids,
    /// How many have content here, and not only the recent log.
    pub copies: usize,
    /// Those with a member on another core, by its number.
    shared: Vec<Ids>,
    pub suspects: Suspects,
    listeners: Vec<Weak<RefCell<Ids>>>,
}

/// Tells its holder which groups a core has come to lead, leads with other members, or leads no more.
pub struct LedNews(Rc<RefCell<BTreeSet<PartitionId>>>);

impl LedNews {
    /// The groups of which that is so since this was last asked, by id. The first answer has all that are led.
    pub fn take(&self) -> BTreeSet<PartitionId> {
        self.0.take()
    }
}

impl Roster {
    /// A group has come to the core; `is_copy` tells whether it has content here.
    pub fn enter(&mut self, id: PartitionId, is_copy: bool) {
        let is_new = self.here.insert(id);
        assert!(is_new, "a group has one member on a core");
        self.copies += usize::from(is_copy);
    }

    /// A group that stood so is gone.
    pub fn leave(&mut self, id: PartitionId, is_copy: bool, stand: Stand) {
        self.change(id, stand, Stand::default());
        let was_here = self.here.remove(&id);
        assert!(was_here, "only a registered replica leaves");
        self.halted.remove(&id);
        self.copies -= usize::from(is_copy);
    }

    /// A group stands differently from now on.
    pub fn change(&mut self, id: PartitionId, before: Stand, now: Stand) {
        for (list, was_listed, is_listed) in [
            (&mut self.led, before.led.is_some(), now.led.is_some()),
            (&mut self.unsettled, before.is_unsettled, now.is_unsettled),
            (&mut self.outside, before.is_outside, now.is_outside),
            (&mut self.restless, before.is_restless, now.is_restless),
            (&mut self.damaged, before.is_damaged, now.is_damaged),
        ] {
            if was_listed != is_listed {
                let has_changed = if is_listed { list.insert(id) } else { list.remove(&id) };
                assert!(has_changed, "the roster matches the last status of partition {id}");
            }
        }
        if before.led != now.led {
            self.suspects.add(id);
            self.tell(id);
        }
    }

    /// Whoever listens has to look at this group again.
    pub fn tell(&mut self, id: PartitionId) {
        self.listeners.retain(|listener| {
            let news = listener.upgrade();
            news.iter().for_each(|news| news.borrow_mut().extend([id]));
            news.is_some()
        });
    }

    /// Begins to tell which groups are led.
    pub fn listen(&mut self) -> LedNews {
        let news = Rc::new(RefCell::new(self.led.clone()));
        self.listeners.push(Rc::downgrade(&news));
        LedNews(news)
    }

    /// Another core has got the next number.
    pub fn meet(&mut self) {
        self.shared.push(Ids::new());
    }

    /// A group has a member on another core.
    pub fn share(&mut self, core: usize, id: PartitionId) {
        self.shared[core].insert(id);
    }

    /// The same group is gone from here.
    pub fn share_no_more(&mut self, core: usize, id: PartitionId) {
        self.shared[core].remove(&id);
    }

    /// The groups with a member on another core, past and future members included.
    pub fn shared(&self, core: usize) -> &Ids {
        &self.shared[core]
    }

    /// Some groups led from here that may have members on these cores, which fail. The active ones come first.
    pub fn suspects(&mut self, cores: BTreeSet<usize>, active: &Ids, most: usize) -> Vec<PartitionId> {
        let Roster { suspects, shared, led, .. } = self;
        suspects.follow(cores, |core| common(&shared[core], led).collect());
        suspects.next(active, most)
    }
}

/// What is on both lists, in order. This costs as much as the shorter one is long.
pub(crate) fn common<'a>(one: &'a Ids, other: &'a Ids) -> impl Iterator<Item = PartitionId> {
    let (short, long) = if one.len() < other.len() { (one, other) } else { (other, one) };
    short.iter().copied().filter(move |id| long.contains(id))
}

#[cfg(test)]
mod tests {
    use super::*;

    const ID: PartitionId = PartitionId(7);

    fn led(version: u32) -> Stand {
        Stand { led: Some(version), ..Stand::default() }
    }

    /// How often a group is on each list that depends on how it stands.
    fn listed(roster: &Roster) -> [usize; 5] {
        let Roster { led, unsettled, outside, restless, damaged, .. } = roster;
        [led, unsettled, outside, restless, damaged].map(Ids::len)
    }

    #[test]
    fn a_group_is_on_a_list_while_it_stands_so_and_on_none_when_it_is_gone() {
        let mut roster = Roster::default();
        roster.enter(ID, true);
        assert_eq!((listed(&roster), roster.here.len(), roster.copies), ([0; 5], 1, 1));
        let all =
            Stand { is_unsettled: true, is_outside: true, is_restless: true, is_damaged: true, ..led(1) };
        roster.change(ID, Stand::default(), all);
        roster.change(ID, all, Stand { led: Some(2), ..all });
        assert_eq!(listed(&roster), [1; 5]);
        roster.change(ID, Stand { led: Some(2), ..all }, led(2));
        assert_eq!(listed(&roster), [1, 0, 0, 0, 0]);
        roster.halted.insert(ID);
        roster.leave(ID, true, led(2));
        assert_eq!((listed(&roster), roster.here.len(), roster.copies), ([0; 5], 0, 0));
        assert!(roster.halted.is_empty());
    }

    #[test]
    fn each_listener_hears_once_of_what_is_led_and_of_what_changes_about_that() {
        let mut roster = Roster::default();
        let early = roster.listen();
        let restless = Stand { is_restless: true, ..Stand::default() };
        for id in 1..=3 {
            roster.enter(PartitionId(id), true);
            roster.change(PartitionId(id), Stand::default(), if id == 2 { restless } else { led(0) });
        }
        let late = roster.listen();
        let take = |news: &LedNews| news.take().into_iter().map(|id| id.0).collect::<Vec<_>>();
        assert_eq!((take(&early), take(&late)), (vec![1, 3], vec![1, 3]));
        roster.change(PartitionId(3), led(0), led(2));
        roster.change(PartitionId(3), led(2), led(4));
        roster.leave(PartitionId(1), true, led(0));
        assert_eq!((take(&early), take(&early)), (vec![1, 3], Vec::<u64>::new()));
        drop(late);
        roster.tell(PartitionId(2));
        assert_eq!((take(&early), roster.listeners.len()), (vec![2], 1));
    }

    #[test]
    fn groups_are_found_by_the_cores_that_they_are_shared_with() {
        let mut roster = Roster::default();
        (0..2).for_each(|_| roster.meet());
        for (core, id) in [(0, 1), (0, 2), (1, 2), (1, 2), (1, 3)] {
            roster.share(core, PartitionId(id));
        }
        for id in [2, 3] {
            roster.change(PartitionId(id), Stand::default(), led(0));
        }
        assert!(roster.shared(1).iter().copied().eq([2, 3].map(PartitionId)));
        let suspects = roster.suspects(BTreeSet::from([0]), &Ids::new(), 9);
        assert_eq!(suspects, [PartitionId(2)], "group 1 is led elsewhere");
        roster.share_no_more(1, PartitionId(2));
        assert_eq!(roster.shared(1).len(), 1);
    }
}
