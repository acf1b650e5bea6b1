//! Log replicas that stand in for members which have failed.
//!
//! Two seconds after a member has fallen silent, the leader of its group has a log replica take its place, on another
//! node of the same zone. Thousands of groups then have three voters again within seconds, because a log replica copies
//! nothing: its log begins behind what both other members hold. Each leader decides by itself, from the map that it
//! has: the lost node may have led the catalogue. Whole copies follow later ([`repair`](crate::repair)), or come back
//! ([`orphans`](crate::agent::orphans)).

use crate::agent::reconfiguration::{Change, Succession};
use crate::limits::{MEMBER_LOST_AFTER, MEMBERS_LOOKED_AT_EVERY};
use crate::placement::stand_in;
use evenkeel_host::{Disk, Runtime};
use evenkeel_model::{MemberKind, Seat};
use evenkeel_partition::Failing;
use evenkeel_paxos::MEMBERS_MAX;
use std::future::pending;
use std::rc::Rc;

/// Has log replicas stand in for failed members of the groups that are led here, for as long as it is polled.
pub async fn stand_in_for_failed<D: Disk, R: Runtime>(succession: &Rc<Succession<D, R>>) {
    loop {
        // Nobody can be lost before this has passed, unless a core has failed already.
        let pause = succession.shard.supported_for(MEMBER_LOST_AFTER);
        let replacing = async {
            if pause.is_none() {
                replace(succession, &succession.shard.failing(MEMBER_LOST_AFTER)).await;
            }
            pending::<()>().await
        };
        // After that other groups may be led here, and their members may be back.
        succession.runtime.within(pause.unwrap_or(MEMBERS_LOOKED_AT_EVERY), replacing).await;
    }
}

/// Begins with the most urgent ones. Whenever one has ended, the next one begins.
async fn replace<D: Disk, R: Runtime>(succession: &Rc<Succession<D, R>>, failing: &[Failing]) {
    // The only node that is left in a zone is tried again, although it may have been too busy to answer.
    let maps = [true, false].map(|avoids| succession.map_from_here(avoids));
    for &Failing { partition: id, generation, seat } in failing {
        succession.until_turn().await;
        if succession.is_closing() {
            return;
        }
        let Some(partition) = succession.shard.serving(id, generation) else { continue };
        let seats: Vec<Seat> = partition.redirect().members.seats().collect();
        if seats.len() < MEMBERS_MAX {
            continue;
        }
        if let Some(to) = maps.iter().find_map(|map| stand_in(map, id, seat, &seats)) {
            // A copy that waits there would have to make room for a log replica, and be lost. So once it is found
            // (`Succession::spare_copy`), it comes back early. If it has not caught up within seconds, the log replica
            // comes first after all.
            let kind = match succession.is_returning(id, to) {
                true => MemberKind::Storage,
                false => MemberKind::Log,
            };
            let change = Change::Replace { lost: seat.member, to, kind };
            // It goes on by itself, or is begun again.
            let _ = succession.change(id, generation, change);
        }
    }
}
