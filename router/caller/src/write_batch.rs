//! Independent writes that share one message per partition.
//!
//! Only their first attempts do. A write that this does not settle goes on alone, as if it had been sent alone and had
//! received the same reply.

use crate::operations::{NamedWrite, WriteItem};
use crate::retry::{Progress, decode_reply};
use crate::{
    Caller, Cause, Change, Destination, Effect, Error, Failure, Options, Request, RequestWriter, Route,
    Transport, Written, join_all, refusal,
};
use evenkeel_model::item::ReturnContent;
use evenkeel_wire::write_batch::{self, BODY_BYTES_MAX, WRITES_MAX, WriteBatch};
use evenkeel_wire::{DecodeError, Frame, Kind, RefusalCode};

/// More than a write's frame takes beside its key, item and condition.
const FRAME_OVERHEAD_BYTES: usize = 256;

/// The index of a write, and its result.
type Ended = (usize, Result<Written, Error>);
/// The reply to a write's first attempt; `None` if none was made.
type FirstReply = Option<Result<Frame, Failure>>;

/// Writes to one partition.
struct Group<'a> {
    /// Never empty.
    writes: Vec<&'a NamedWrite<'a>>,
    indexes: Vec<usize>,
}

impl<T: Transport> Caller<'_, T> {
    /// Does what [`write`](Self::write) does for each write, and returns the results in order. Their keys must differ.
    pub async fn write_all(
        self,
        writes: Vec<WriteItem<'_>>,
        options: Options<'_, T>,
    ) -> Vec<Result<Written, Error>> {
        let writes =
            Vec::from_iter(writes.iter().map(|write| NamedWrite::new(write, &self.0.state().tokens)));
        // Writes whose routes are cached must not wait for the look-ups of others.
        let (cached, uncached) =
            (0..writes.len()).partition(|index| self.cached(&writes[*index].destination()).is_some());
        let running =
            vec![self.write_some(&writes, cached, options), self.write_some(&writes, uncached, options)];
        let mut ended: Vec<Ended> = join_all(running).await.into_iter().flatten().collect();
        ended.sort_unstable_by_key(|(index, _)| *index);
        ended.into_iter().map(|(_, result)| result).collect()
    }

    /// Groups the writes with these indexes, with one look-up per group, and sends the groups.
    async fn write_some(
        self,
        writes: &[NamedWrite<'_>],
        mut rest: Vec<usize>,
        options: Options<'_, T>,
    ) -> Vec<Ended> {
        let mut ended = Vec::new();
        let mut running = Vec::new();
        while let Some(&first) = rest.first() {
            self.counters().requests.add(1);
            match self.begin(&writes[first], Options { now: None, ..options }).await {
                Ok(progress) => {
                    let group = self.take_group(writes, &mut rest, &progress);
                    running.push(self.write_group(group, progress));
                }
                Err(error) => {
                    self.counters().failed(&error);
                    let of_table = rest
                        .extract_if(.., |index| writes[*index].item.table.id == writes[first].item.table.id);
                    ended.extend(of_table.map(|index| (index, Err(error.clone()))));
                }
            }
        }
        ended.extend(join_all(running).await.into_iter().flatten());
        ended
    }

    /// Takes the first write out of `rest`, and those that can share its message.
    fn take_group<'a>(
        self,
        writes: &'a [NamedWrite<'a>],
        rest: &mut Vec<usize>,
        progress: &Progress<'_, T>,
    ) -> Group<'a> {
        let route = &progress.resolved.route;
        let mut indexes = vec![rest.remove(0)];
        let mut bytes = frame_bytes(&writes[indexes[0]]);
        if can_share(&writes[indexes[0]]) && progress.options.trace.is_none() {
            rest.retain(|&index| {
                let write = &writes[index];
                let fits = indexes.len() < WRITES_MAX && bytes + frame_bytes(write) <= BODY_BYTES_MAX;
                let joins = fits && can_share(write) && write.destination().is_at(route);
                if joins {
                    indexes.push(index);
                    bytes += frame_bytes(write);
                }
                !joins
            });
        }
        Group { writes: indexes.iter().map(|index| &writes[*index]).collect(), indexes }
    }

    /// Runs a group's writes, which hold credit together until the last has ended.
    async fn write_group(self, group: Group<'_>, mut progress: Progress<'_, T>) -> Vec<Ended> {
        // The look-ups of later groups may have taken time.
        progress.options.now = None;
        let route = progress.resolved.route.clone();
        let mut permit =
            self.request_credit(&route, group.writes.iter().map(|write| write.item), &progress.options);
        let granted = if permit.is_granted() {
            Ok(())
        } else {
            Box::pin(self.wait_for_credit(&group, &mut permit, &mut progress)).await
        };
        let answers = match (granted, &group.writes[..]) {
            (Err(error), writes) => vec![Err(error); writes.len()],
            (Ok(()), [write]) => vec![self.retry_loop(*write, &mut progress).await],
            (Ok(()), _) => self.send_together(&group, &mut progress).await,
        };
        if answers.iter().any(Result::is_ok) {
            self.return_credit(permit);
        }
        answers
            .iter()
            .filter_map(|answer| answer.as_ref().err())
            .for_each(|error| self.counters().failed(error));
        group.indexes.into_iter().zip(answers.into_iter().map(Result::flatten)).collect()
    }

    async fn send_together(
        self,
        group: &Group<'_>,
        progress: &mut Progress<'_, T>,
    ) -> Vec<Result<Result<Written, Error>, Error>> {
        let route = progress.resolved.route.clone();
        let link = self.0.link(self.next_replica(&progress.hint, &route.replicas));
        let reply = self.send(group, &link, progress).await;
        let (replies, slowest) = group.split(&route, reply);
        self.end_call(&progress.timer, group, &route, slowest.as_ref());
        let mut answers = Vec::with_capacity(replies.len());
        let mut unsettled = Vec::new();
        for (&write, reply) in group.writes.iter().zip(replies) {
            match reply {
                Some(Ok(frame)) if frame.header.kind == Kind::Written as u16 => {
                    answers.push(Some(decode_reply(write, &route, &frame)));
                }
                reply => {
                    answers.push(None);
                    unsettled.push(self.resume(
                        write,
                        &route,
                        reply.map(|reply| (&link, reply)),
                        progress.options,
                    ));
                }
            }
        }
        let mut resumed = join_all(unsettled).await.into_iter();
        answers.into_iter().filter_map(|answer| answer.or_else(|| resumed.next())).collect()
    }
}

/// An upper bound of the size of a write's frame.
fn frame_bytes(write: &NamedWrite<'_>) -> usize {
    FRAME_OVERHEAD_BYTES + write.item.bytes(<[u8]>::len)
}

/// Whether it is a put or delete whose response is small.
fn can_share(write: &NamedWrite<'_>) -> bool {
    let WriteItem { change, options, .. } = write.item;
    let returns_item = options.return_old_on_failure
        || [options.return_old, options.return_new].contains(&ReturnContent::Item);
    !returns_item && !matches!(change, Change::Update { .. })
}

impl Group<'_> {
    /// What a reply means for each write, and the response of the one that has ended last.
    fn split(&self, route: &Route, reply: Result<Frame, Failure>) -> (Vec<FirstReply>, Option<Frame>) {
        let count = self.writes.len();
        let responses = match reply {
            Ok(frame) if frame.header.kind == Kind::WriteBatchResponse as u16 => {
                self.read(route, &frame).unwrap_or_default()
            }
            Ok(frame) if is_unsupported(&frame) => return (vec![None; count], None),
            whole => return (vec![Some(whole); count], None),
        };
        let slowest = responses.last().cloned();
        let mut replies: Vec<FirstReply> = vec![None; count];
        for response in responses {
            if let Some(reply) = replies.get_mut(response.header.request_id as usize) {
                *reply = Some(Ok(response));
            }
        }
        for missing in replies.iter_mut().filter(|reply| reply.is_none()) {
            let message = "the response to a batch lacks this write".to_owned();
            *missing = Some(Err(Failure::refused(Some(Cause::OutcomeUnknown), message)));
        }
        (replies, slowest)
    }
}

fn is_unsupported(reply: &Frame) -> bool {
    refusal(reply).and_then(|(cause, _)| cause).is_some_and(|cause| cause.code() == RefusalCode::Unsupported)
}

impl Request for Group<'_> {
    /// The responses, in the order in which the writes have ended.
    type Answer = Vec<Frame>;

    fn effect(&self) -> Effect {
        Effect::RepeatableWrite
    }

    fn destination(&self) -> Destination<'_> {
        self.writes[0].destination()
    }

    fn encode(&self, route: &Route, RequestWriter { buffer, request_id, timeout_us }: RequestWriter<'_>) {
        buffer.reserve(self.writes.iter().copied().map(frame_bytes).sum());
        write_batch::encode::<WriteBatch>(buffer, request_id, timeout_us, |buffer| {
            for (request_id, write) in (0..).zip(&self.writes) {
                write.encode(route, RequestWriter { buffer, request_id, timeout_us });
            }
        });
    }

    fn read(&self, _: &Route, frame: &Frame) -> Result<Vec<Frame>, DecodeError> {
        Ok(write_batch::frames(frame).map_while(Result::ok).collect())
    }
}
