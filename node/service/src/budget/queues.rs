//! Decides which requests run, and how much memory each reserves. It knows no clock and no messages.

use super::demand::{Demand, FlowId};
use crate::limits::{RequestMemory, TASK_BYTES};
use rustc_hash::FxHashMap;
use std::collections::BTreeSet;
use std::task::{Poll, Waker};

/// An estimate rises at once, and falls by 1/N with each smaller request.
const DECAY_DIVISOR: usize = 16;
/// While less than 1/N of the limit is in use, requests reserve their maximum, so that none has to start over.
const PLENTY_DIVISOR: usize = 4;
/// Timeouts raise an estimate up to 1/N of the limit, at which N/2 requests of the flow run.
const EXPIRY_DIVISOR: usize = 8;
/// An idle flow keeps its estimate for one or two of these periods.
const SWEEP_INTERVAL_NS: u64 = 10_000_000_000;

/// Identifies a request. Older requests have lower tickets.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) struct Ticket(u64);

enum Phase {
    Waiting(Option<Waker>),
    Running,
}

struct Request {
    demand: Demand,
    phase: Phase,
    /// What it is charged now.
    bytes: usize,
}

#[derive(Default)]
struct Flow {
    running_bytes: usize,
    waiting_bytes: usize,
    queue: BTreeSet<Ticket>,
    /// The working memory of its recent requests; `None` until one has succeeded.
    estimate_bytes: Option<usize>,
    is_recent: bool,
}

/// A waiting request that may run now. The least of them goes first.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Grant {
    flow_bytes: usize,
    ticket: Ticket,
    bytes: usize,
    is_overdraft: bool,
}

pub(super) struct Queues {
    memory: RequestMemory,
    requests: FxHashMap<Ticket, Request>,
    flows: FxHashMap<FlowId, Flow>,
    /// The flows with waiting requests.
    backlogged: BTreeSet<FlowId>,
    running_bytes: usize,
    waiting_bytes: usize,
    /// The request that runs beyond the limit. It takes no space from other flows.
    overdraft: Option<Ticket>,
    next_ticket: u64,
    swept_ns: u64,
}

impl Queues {
    pub fn new(memory: RequestMemory) -> Queues {
        Queues {
            memory,
            requests: FxHashMap::default(),
            flows: FxHashMap::default(),
            backlogged: BTreeSet::new(),
            running_bytes: 0,
            waiting_bytes: 0,
            overdraft: None,
            next_ticket: 0,
            swept_ns: 0,
        }
    }

    pub fn reserved_bytes(&self) -> usize {
        self.running_bytes + self.waiting_bytes
    }

    /// Adds a request, which runs at once if it can.
    pub fn enter(&mut self, demand: Demand) -> Ticket {
        let ticket = Ticket(self.next_ticket);
        self.next_ticket += 1;
        self.enqueue(ticket, demand);
        self.grant_all();
        ticket
    }

    pub fn leave(&mut self, ticket: Ticket) {
        self.remove(ticket);
        self.overdraft.take_if(|holder| *holder == ticket);
        self.grant_all();
    }

    pub fn is_running(&self, ticket: Ticket) -> bool {
        matches!(self.requests[&ticket].phase, Phase::Running)
    }

    pub fn poll_running(&mut self, ticket: Ticket, waker: &Waker) -> Poll<()> {
        match &mut self.requests.get_mut(&ticket).expect("a permit keeps its request").phase {
            Phase::Running => Poll::Ready(()),
            Phase::Waiting(waiting) => {
                *waiting = Some(waker.clone());
                Poll::Pending
            }
        }
    }

    /// Whether the other waiting requests of this one's flow have taken as much as remains free.
    pub fn is_queue_full(&self, ticket: Ticket) -> bool {
        let request = &self.requests[&ticket];
        let others_in_flow = self.flows[&request.demand.flow].waiting_bytes - request.bytes;
        let others = self.waiting_bytes - request.bytes;
        others_in_flow + others >= self.memory.waiting_bytes()
    }

    /// A running request's working memory, if that is less than its maximum.
    pub fn partial_grant(&self, ticket: Ticket) -> Option<usize> {
        let Request { demand, bytes, .. } = &self.requests[&ticket];
        let working_bytes = bytes.saturating_sub(demand.body_bytes + TASK_BYTES);
        (working_bytes < demand.working_bytes_max).then_some(working_bytes)
    }

    /// A request that grows holds nothing while it waits, so two of them cannot block each other.
    pub fn requeue_for_maximum(&mut self, ticket: Ticket) {
        let demand = self.remove(ticket).demand;
        self.overdraft.take_if(|holder| *holder == ticket);
        self.enqueue(ticket, Demand { working_bytes_min: demand.working_bytes_max, ..demand });
        self.grant_all();
    }

    /// Learns from a request that has used `working_bytes`. It keeps its response, which exists already, whether that
    /// fits or not.
    pub fn settle(&mut self, ticket: Ticket, working_bytes: usize, response_bytes: usize) {
        let demand = self.remove(ticket).demand;
        let flow = self.flows.entry(demand.flow).or_default();
        let decayed = flow.estimate_bytes.map_or(0, |bytes| bytes - bytes / DECAY_DIVISOR);
        flow.estimate_bytes = Some(decayed.max(working_bytes));
        self.start(ticket, demand, response_bytes);
        self.grant_all();
    }

    /// Doubles the estimate of a request's flow. If too many requests shared the core, each would time out after a part
    /// of its work. Those that wait here instead cost nothing.
    pub fn reduce_concurrency(&mut self, ticket: Ticket) {
        let Request { demand, bytes, .. } = &self.requests[&ticket];
        let raised = (2 * bytes).min(self.memory.running_bytes() / EXPIRY_DIVISOR);
        let flow = self.flows.get_mut(&demand.flow).expect("a request keeps its flow");
        flow.estimate_bytes = Some(flow.estimate_bytes.unwrap_or(*bytes).max(raised));
    }

    pub fn tick(&mut self, now_ns: u64) {
        if now_ns.saturating_sub(self.swept_ns) < SWEEP_INTERVAL_NS {
            return;
        }
        self.swept_ns = now_ns;
        self.flows.retain(|_, flow| {
            let was_recent = std::mem::take(&mut flow.is_recent);
            was_recent || flow.running_bytes + flow.waiting_bytes > 0
        });
    }

    fn enqueue(&mut self, ticket: Ticket, demand: Demand) {
        let bytes = demand.body_bytes + TASK_BYTES;
        let flow = self.flows.entry(demand.flow).or_default();
        flow.is_recent = true;
        flow.queue.insert(ticket);
        flow.waiting_bytes += bytes;
        self.waiting_bytes += bytes;
        self.backlogged.insert(demand.flow);
        self.requests.insert(ticket, Request { demand, phase: Phase::Waiting(None), bytes });
    }

    fn start(&mut self, ticket: Ticket, demand: Demand, bytes: usize) {
        assert!(bytes > 0, "a flow with requests is never forgotten");
        self.flows.entry(demand.flow).or_default().running_bytes += bytes;
        self.running_bytes += bytes;
        self.requests.insert(ticket, Request { demand, phase: Phase::Running, bytes });
    }

    fn remove(&mut self, ticket: Ticket) -> Request {
        let request = self.requests.remove(&ticket).expect("a permit keeps its request");
        let flow = self.flows.get_mut(&request.demand.flow).expect("a request keeps its flow");
        match request.phase {
            Phase::Running => {
                flow.running_bytes -= request.bytes;
                self.running_bytes -= request.bytes;
            }
            Phase::Waiting(_) => {
                flow.waiting_bytes -= request.bytes;
                self.waiting_bytes -= request.bytes;
                flow.queue.remove(&ticket);
                if flow.queue.is_empty() {
                    self.backlogged.remove(&request.demand.flow);
                }
            }
        }
        request
    }

    fn grant_all(&mut self) {
        if self.running_bytes <= self.memory.running_bytes() {
            self.overdraft = None;
        }
        while let Some(grant) = self.backlogged.iter().filter_map(|flow| self.next_grant(*flow)).min() {
            let request = self.remove(grant.ticket);
            self.start(grant.ticket, request.demand, grant.bytes);
            if grant.is_overdraft {
                self.overdraft = Some(grant.ticket);
            }
            if let Phase::Waiting(Some(waker)) = request.phase {
                waker.wake();
            }
        }
    }

    /// The grant for a flow's oldest request, if that may run.
    fn next_grant(&self, flow: FlowId) -> Option<Grant> {
        let flow = &self.flows[&flow];
        let ticket = *flow.queue.first()?;
        let Request { demand, bytes: fixed_bytes, .. } = &self.requests[&ticket];
        let limit = self.memory.running_bytes();
        let used = self.running_bytes - self.overdraft.map_or(0, |holder| self.requests[&holder].bytes);

        let has_plenty = used + fixed_bytes + demand.working_bytes_max <= limit / PLENTY_DIVISOR;
        let floor = if has_plenty { demand.working_bytes_max } else { demand.working_bytes_min };
        let bytes = fixed_bytes + flow.estimate_bytes.unwrap_or(demand.working_bytes_max).max(floor);
        let fits = flow.running_bytes + used + bytes <= limit;
        let may_overdraw = flow.running_bytes == 0 && self.overdraft.is_none();
        let grant = Grant { flow_bytes: flow.running_bytes, ticket, bytes, is_overdraft: !fits };
        (fits || may_overdraw).then_some(grant)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use evenkeel_model::TableId;

    const MIB: usize = 1 << 20;

    fn demand(table: u64, working_bytes_max: usize) -> Demand {
        let flow = FlowId { table: Some(TableId(table)), kind: 0, is_blocked: false };
        Demand { flow, body_bytes: 0, working_bytes_min: 0, working_bytes_max, shortage: None }
    }

    fn running(queues: &Queues, tickets: &[Ticket]) -> Vec<bool> {
        tickets.iter().map(|ticket| queues.is_running(*ticket)).collect()
    }

    #[test]
    fn requests_beyond_the_limit_run_one_at_a_time_and_leave_the_limit_to_others() {
        let mut queues = Queues::new(RequestMemory::MIN);
        let tickets = [(1, 64 * MIB), (2, 64 * MIB), (1, 64 * MIB), (3, MIB)]
            .map(|(table, bytes)| queues.enter(demand(table, bytes)));
        assert_eq!(running(&queues, &tickets), [true, false, false, true]);
        queues.leave(tickets[0]);
        assert_eq!(running(&queues, &tickets[1..]), [true, false, true]);
        queues.leave(tickets[1]);
        assert_eq!(running(&queues, &tickets[2..]), [true, true]);
    }

    #[test]
    fn a_request_that_grows_goes_before_younger_ones() {
        let mut queues = Queues::new(RequestMemory::MIN);
        let first = queues.enter(demand(1, 64 * MIB));
        queues.settle(first, MIB, 1);
        queues.leave(first);
        let tickets = [(); 9].map(|()| queues.enter(demand(1, 64 * MIB)));
        assert_eq!(queues.partial_grant(tickets[0]), Some(MIB));
        assert!(queues.is_running(tickets[7]) && !queues.is_running(tickets[8]));

        queues.requeue_for_maximum(tickets[0]);
        for ticket in &tickets[1..8] {
            queues.leave(*ticket);
        }
        assert_eq!(running(&queues, &[tickets[0], tickets[8]]), [true, false]);
        assert_eq!(queues.partial_grant(tickets[0]), None);
    }

    #[test]
    fn idle_flows_are_forgotten() {
        let mut queues = Queues::new(RequestMemory::MIN);
        let [ended, _running] = [1, 2].map(|table| queues.enter(demand(table, MIB)));
        queues.leave(ended);
        queues.tick(SWEEP_INTERVAL_NS);
        queues.tick(2 * SWEEP_INTERVAL_NS);
        assert_eq!(queues.flows.len(), 1);
    }
}
