//! What the cluster is told of a rollout, so that `evenkeel availability` shows what it cost; and whether something else
//! goes on that it must not meet.

use crate::output::tell;
use evenkeel_client::{Client, Error, EventKind, EventRow, now_s};

/// Tells that a rollout begins.
///
/// # Errors
/// Something else goes on, or nobody can be told. One that was interrupted ends here if this one continues it.
pub async fn begin(client: &Client, text: &str, is_continued: bool) -> Result<EventRow, String> {
    let told = |error: Error| format!("cannot record the rollout in the cluster: {error}");
    let now_s = now_s();
    for event in client.planned_now(now_s).await.map_err(told)? {
        match event.kind {
            EventKind::Rollout if is_continued => end(client, &event).await,
            EventKind::Rollout => {
                let hint = "resume it with --from HOST, or start over with --from and the first machine";
                return Err(format!("a {} is in progress or was interrupted; {hint}", event.text));
            }
            _ => return Err(format!("a game day is in progress: {}; wait until it ends", event.text)),
        }
    }
    let event = EventRow::new(EventKind::Rollout, now_s, None, text);
    client.tell_event(&event).await.map_err(told)?;
    Ok(event)
}

/// Tells that it has ended, whichever way.
pub async fn end(client: &Client, event: &EventRow) {
    let ended = EventRow::new(event.kind, event.from_s, Some(now_s()), &event.text);
    if let Err(error) = client.tell_event(&ended).await {
        tell(format_args!("cannot record the end of the {}: {error}", event.text));
    }
}
