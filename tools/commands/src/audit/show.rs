//! `evenkeel audit show`: merges the trails by time, a page of each at once.

use super::source::{Source, SourceArguments, parse_time};
use crate::archive::parse_moment;
use crate::error::{CommandError, failure};
use crate::output::{Output, eprint, print, print_part};
use clap::Args;
use evenkeel_audit::{Category, Event, Link, ObjectName, Outcome, Trail, escape};
use std::collections::VecDeque;

/// By how much the clock of an event's sender may be ahead of the archiver's.
const CLOCK_SKEW_MS: u64 = 15 * 60 * 1000;

#[derive(Args)]
pub(super) struct ShowArguments {
    /// Only events of this user, certificate role or access key id.
    #[arg(long, value_name = "NAME")]
    user: Option<String>,
    /// Only events of this table.
    #[arg(long, value_name = "NAME")]
    table: Option<String>,
    /// Only this action, such as DeleteTable.
    #[arg(long, value_name = "NAME")]
    action: Option<String>,
    /// Only events of this category.
    #[arg(long, value_parser = ["management", "data"], ignore_case = true)]
    category: Option<String>,
    /// Only events with this outcome.
    #[arg(long, value_parser = ["success", "failure", "denied"], ignore_case = true)]
    outcome: Option<String>,
    /// Only events of the request with this x-amzn-RequestId.
    #[arg(long, value_name = "ID")]
    request_id: Option<String>,
    /// Only the latest N of the matching events.
    #[arg(long, value_name = "N")]
    limit: Option<usize>,
    /// End at this time, given as for --since.
    #[arg(long, value_name = "TIME", value_parser = parse_time)]
    until: Option<u64>,
    #[command(flatten)]
    pub source: SourceArguments,
}

impl ShowArguments {
    fn selects(&self, category: Category, outcome: Outcome) -> bool {
        is_like(&self.category, &format!("{category:?}")) && is_like(&self.outcome, &format!("{outcome:?}"))
    }

    fn needs(&self, trail: Trail) -> bool {
        let outcomes = [Outcome::Success, Outcome::Failure, Outcome::Denied].into_iter();
        let mut kinds =
            outcomes.flat_map(|outcome| [(Category::Management, outcome), (Category::Data, outcome)]);
        kinds.any(|(category, outcome)| {
            Trail::of(category, outcome) == trail && self.selects(category, outcome)
        })
    }

    fn is_in_period(&self, event: &Event) -> bool {
        let period = self.source.since.unwrap_or(0)..=self.until.unwrap_or(u64::MAX);
        parse_moment(&event.event_time).ok().is_none_or(|time| period.contains(&(time.0 / 1_000_000)))
    }

    fn matches(&self, event: &Event) -> bool {
        let sender = &event.user_identity;
        let has_table = |name| event.resources.iter().any(|one| one.kind == "table" && &one.name == name);
        self.selects(event.event_category, event.outcome)
            && is_like(&self.action, &event.event_name)
            && is_like(&self.request_id, event.request_id.as_deref().unwrap_or_default())
            && [&None, &sender.user_name, &sender.access_key_id, &sender.subject].contains(&&self.user)
            && self.table.as_ref().is_none_or(has_table)
    }
}

fn is_like(filter: &Option<String>, text: &str) -> bool {
    filter.as_ref().is_none_or(|filter| filter.eq_ignore_ascii_case(text))
}

/// Reads a trail: from the archive what the cluster no longer has, then from the cluster.
struct Cursor {
    trail: Trail,
    objects: VecDeque<ObjectName>,
    /// The last event read.
    position: u64,
    /// The cluster's last event when reading began.
    end: u64,
    matches: VecDeque<(Event, String)>,
    damaged: usize,
    dropped: u64,
}

impl Cursor {
    async fn open(source: Source<'_>, trail: Trail, since_ms: u64) -> Result<Cursor, CommandError> {
        let ((head, has_archive), mut objects) = (source.head(trail).await?, VecDeque::new());
        if matches!(source, Source::Archive(_)) {
            objects = source.objects(trail).await?.into();
        } else if has_archive && head.trimmed > 0 {
            match source.objects(trail).await {
                Ok(all) => objects = all.into(),
                Err(error) => eprint(format_args!(
                    "warning: older events of the {trail} trail are unavailable: {error}"
                )),
            }
        }
        let mut position = if objects.is_empty() { head.trimmed } else { 0 };
        while let Some(old) =
            objects.pop_front_if(|name| name.written_ms < since_ms.saturating_sub(CLOCK_SKEW_MS))
        {
            position = position.max(old.last);
        }
        Ok(Cursor {
            trail,
            objects,
            position,
            end: head.last,
            matches: VecDeque::new(),
            damaged: 0,
            dropped: 0,
        })
    }

    /// Reads until there is a match or the trail ends.
    async fn fill(&mut self, source: Source<'_>, arguments: &ShowArguments) -> Result<(), CommandError> {
        while self.matches.is_empty() {
            let (first, last, text) = if let Some(name) = self.objects.pop_front() {
                (name.first, name.last, source.object(self.trail, name).await?)
            } else if self.position < self.end
                && let Some(page) = source.events(self.trail, self.position).await?
            {
                (page.first, page.last, page.text)
            } else {
                break;
            };
            let (trail, missing) = (self.trail, first.saturating_sub(1).saturating_sub(self.position));
            if self.position > 0 && missing > 0 {
                eprint(format_args!(
                    "warning: {missing} events of the {trail} trail are missing before event {first}"
                ));
            }
            for line in text.lines() {
                match Link::of(line).zip(Event::decode(line).ok()) {
                    None => self.damaged += 1,
                    Some((link, event))
                        if link.sequence_number > self.position && arguments.is_in_period(&event) =>
                    {
                        if event.event_source == evenkeel_audit::Source::Audit {
                            self.dropped = self.dropped.saturating_add(event.event_count);
                        }
                        self.matches.extend(arguments.matches(&event).then(|| (event, escape(line))));
                    }
                    Some(_) => {}
                }
            }
            self.position = self.position.max(last);
        }
        Ok(())
    }
}

pub(super) async fn run(source: Source<'_>, arguments: &ShowArguments) -> Result<(), CommandError> {
    let (mut cursors, mut latest, output) = (Vec::new(), VecDeque::new(), arguments.source.cluster.output);
    for trail in Trail::ALL.into_iter().filter(|trail| arguments.needs(*trail)) {
        cursors.push(Cursor::open(source, trail, arguments.source.since.unwrap_or(0)).await?);
    }
    if output == Output::Table {
        print(&row(["TIME", "USER", "ADDRESS", "ACTION", "OUTCOME", "COUNT", "RESOURCE"]))?;
    }
    loop {
        for cursor in &mut cursors {
            cursor.fill(source, arguments).await?;
        }
        let pending =
            cursors.iter_mut().map(|cursor| &mut cursor.matches).filter(|matches| !matches.is_empty());
        let oldest = pending.min_by(|a, b| a[0].0.event_time.cmp(&b[0].0.event_time));
        let Some((event, line)) = oldest.and_then(VecDeque::pop_front) else { break };
        let text = if output == Output::Json { line + "\n" } else { summary(&event) };
        if let Some(limit) = arguments.limit {
            latest.push_back(text);
            latest.drain(..latest.len().saturating_sub(limit));
        } else if !print_part(&text)? {
            return Ok(());
        }
    }
    print(&String::from_iter(latest))?;
    for Cursor { trail, dropped, .. } in cursors.iter().filter(|cursor| cursor.dropped > 0) {
        eprint(format_args!("warning: the {trail} trail reports {dropped} dropped events in this period"));
    }
    match cursors.iter().map(|cursor| cursor.damaged).sum() {
        0 => Ok(()),
        damaged => Err(failure!("{damaged} damaged events were skipped; run `evenkeel audit verify`")),
    }
}

fn summary(event: &Event) -> String {
    let sender = &event.user_identity;
    let user = match sender.user_name.as_ref().or(sender.access_key_id.as_ref()) {
        Some(name) if sender.kind == "Unknown" => format!("{name:?}?"),
        Some(role) if sender.kind == "Certificate" => format!("({role})"),
        Some(name) => name.clone(),
        None => "-".to_owned(),
    };
    let user = sender.subject.iter().fold(user, |role, subject| format!("{role} {subject:?}"));
    let resources: Vec<String> =
        event.resources.iter().map(|one| format!("{}/{}", one.kind, one.name)).collect();
    let (outcome, count) = (format!("{:?}", event.outcome), event.event_count.to_string());
    let address = event.address.as_deref().unwrap_or("-");
    row([&event.event_time, &user, address, &event.event_name, &outcome, &count, &resources.join(" ")])
}

fn row(cells: [&str; 7]) -> String {
    let [time, user, address, action, outcome, count, resource] = cells.map(escape);
    let line =
        format!("{time:24}  {user:14}  {address:15}  {action:20}  {outcome:7}  {count:>5}  {resource}");
    format!("{}\n", line.trim_end())
}
