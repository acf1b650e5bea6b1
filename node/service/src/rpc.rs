//! Requests from this shard to others, or to itself.

mod global_tables;
mod members;
mod metadata;
pub(crate) mod regions;
mod workers;

pub(crate) use global_tables::GlobalTableClient;
pub use members::MemberClient;
pub use metadata::{LocalShard, MapClient};
pub(crate) use regions::RegionClient;
pub use workers::WorkerClient;

#[cfg(test)]
mod tests {
    use crate::transport::try_in_turn;
    use evenkeel_model::ShardAddr;

    use evenkeel_host::memory::{MemoryDisk, TestRuntime};
    use evenkeel_model::{NodeId, ShardId};
    use std::cell::RefCell;

    #[test]
    fn requests_follow_leader_hints_and_try_no_shard_twice() {
        let place = |node| ShardAddr { node: NodeId(node), shard: ShardId(0) };
        let runtime = TestRuntime::new(1);
        let targets = RefCell::new(Vec::new());
        let send = |at: ShardAddr| {
            targets.borrow_mut().push(at.node.0);
            let reply = match at.node.0 {
                2 => Err(Some(place(7))),
                7 => Err(Some(place(2))),
                3 => Ok("an answer"),
                _ => Err(None),
            };
            async move { reply }
        };
        let first = |nodes: &[u32]| {
            let call = try_in_turn(nodes.iter().map(|&node| place(node)), send);
            runtime.block_on(&MemoryDisk::automatic(), call)
        };
        assert_eq!(first(&[1, 2, 3, 5]), Some((place(3), "an answer")));
        assert_eq!(targets.take(), [1, 2, 7, 3]);
        assert_eq!(first(&[5, 1, 5]), None);
        assert_eq!(targets.take(), [5, 1]);
    }
}
