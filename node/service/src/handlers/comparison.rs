//! Requests to compare a partition's replicas. The leader runs the comparison and reports its progress.

use crate::context::ShardContext;
use crate::response::{Rejection, Response, reply};
use evenkeel_host::{Disk, Runtime};
use evenkeel_partition::{Comparison, Difference};
use evenkeel_wire::message::{ComparePartition, CompareResponse, KeyRange, MemberDifference};
use evenkeel_wire::{Frame, decode};

pub(super) fn compare_partition<D: Disk, R: Runtime>(
    context: &ShardContext<D, R>,
    frame: &Frame,
) -> Response {
    let request = decode::<ComparePartition>(frame)?;
    let partition = context.partition((&request.partition).into(), (&request.generation).into())?;
    let leads = if request.begin { partition.scrub().compare().is_some() } else { partition.serves() };
    if !leads {
        return Err(Rejection::Elsewhere(Box::new(partition.redirect())));
    }
    Ok(reply(&frame.header, &compared(partition.scrub().comparison())))
}

fn compared(comparison: Comparison) -> CompareResponse {
    let count = |members: usize| u32::try_from(members).expect("a group has few members");
    let differing = |Difference { members: [leader, member], ranges, .. }: Difference| {
        let ranges = ranges.into_iter().map(|range| KeyRange { lower: range.lower, upper: range.upper });
        MemberDifference { leader: leader.0, member: member.0, ranges: ranges.collect() }
    };
    CompareResponse {
        number: comparison.number,
        is_over: comparison.is_over,
        mark: comparison.point,
        merged_count: count(comparison.sums.len()),
        member_count: count(comparison.member_count),
        differences: comparison.differences.into_iter().map(differing).collect(),
        copying: comparison.copying.iter().map(|member| member.0).collect(),
        failure: comparison.failure,
    }
}
