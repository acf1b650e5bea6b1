//! Replaces failed members with log replicas.
//!
//! Two seconds after a member becomes unreachable, its leader replaces it with a log replica in a zone without
//! another member. Thousands of groups regain three voters within seconds, as a log replica needs no snapshot: its log
//! starts after what both other members hold. Each leader decides alone from its cluster map, since the lost node may
//! have led the catalogue. Storage replicas are rebuilt later ([`repair`](crate::repair)) or readmitted
//! ([`orphans`](crate::agent::orphans)).

use crate::agent::reconfiguration::{Change, Reconfigurator};
use crate::limits::{MEMBER_CHECK_INTERVAL, MEMBER_LOST_AFTER};
use crate::placement::pick_shard;
use evenkeel_host::{Disk, Runtime};
use evenkeel_model::{MemberKind, ReplicaDescriptor};
use evenkeel_partition::FailingMember;
use evenkeel_paxos::MEMBERS_MAX;
use std::future::pending;
use std::rc::Rc;

/// Replaces failed members of locally led groups with log replicas, for as long as it is polled.
pub async fn replace_failed_members<D: Disk, R: Runtime>(reconfigurator: &Rc<Reconfigurator<D, R>>) {
    loop {
        // No member can time out sooner, unless a core has already failed.
        let pause = reconfigurator.shard.supported_for(MEMBER_LOST_AFTER);
        let replacing = async {
            if pause.is_none() {
                replace(reconfigurator, &reconfigurator.shard.failing(MEMBER_LOST_AFTER)).await;
            }
            pending::<()>().await
        };
        // By then the locally led groups may have changed, and members may have returned.
        reconfigurator.runtime.within(pause.unwrap_or(MEMBER_CHECK_INTERVAL), replacing).await;
    }
}

/// Starts the most urgent replacements first, and another whenever one finishes.
async fn replace<D: Disk, R: Runtime>(reconfigurator: &Rc<Reconfigurator<D, R>>, failing: &[FailingMember]) {
    // Retry the last remaining node of a zone, even if it may have been too busy to respond.
    let maps = [true, false].map(|avoids| reconfigurator.local_map(avoids));
    for &FailingMember { partition: id, generation, descriptor } in failing {
        reconfigurator.until_permit().await;
        if reconfigurator.is_closing() {
            return;
        }
        let Some(partition) = reconfigurator.shard.serving(id, generation) else { continue };
        let descriptors: Vec<ReplicaDescriptor> = partition.redirect().members.descriptors().collect();
        if descriptors.len() < MEMBERS_MAX {
            continue;
        }
        if let Some(to) = maps.iter().find_map(|map| pick_shard(map, id, descriptor, &descriptors)) {
            // A log replica would evict an orphaned replica waiting there. So once found (`Reconfigurator::spare_orphan`),
            // the orphan is readmitted early. If it does not catch up within seconds, the log replica takes priority.
            let kind =
                if reconfigurator.is_returning(id, to) { MemberKind::Storage } else { MemberKind::Log };
            let change = Change::Replace { lost: descriptor.member, to, kind };
            // The change continues in the background, or is retried.
            let _ = reconfigurator.change(id, generation, change);
        }
    }
}
