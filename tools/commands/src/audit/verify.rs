//! `evenkeel audit verify`.

use super::source::{Source, SourceArguments};
use crate::error::{CommandError, failure};
use crate::output::{Output, columns, print, print_json};
use evenkeel_audit::{Head, Trail, Verifier};
use serde_json::json;

pub(super) async fn run(source: Source<'_>, arguments: &SourceArguments) -> Result<(), CommandError> {
    let (mut rows, mut trails, mut problems) = (Vec::new(), Vec::new(), Vec::new());
    for trail in Trail::ALL {
        let (head, has_archive) = source.head(trail).await?;
        let archive = if has_archive {
            check_archive(source, trail, &head, arguments.since.unwrap_or(0)).await?
        } else {
            Verifier::default()
        };
        let cluster = check_cluster(source, trail, &head, &archive).await?;
        problems.extend(
            archive.problems.iter().chain(&cluster.problems).map(|problem| format!("{trail}: {problem}")),
        );
        let Verifier { last, hash, .. } = if cluster.last > archive.last { &cluster } else { &archive };
        trails.push(json!({
            "trail": trail.to_string(), "in_cluster": cluster.verified, "archived": archive.verified,
            "last": last, "hash": hash,
        }));
        let [in_cluster, archived, last] =
            [cluster.verified, archive.verified, *last].map(|count| count.to_string());
        rows.push([trail.to_string(), in_cluster, archived, last, hash.clone().unwrap_or_default()]);
    }
    if matches!(source, Source::Archive(_)) && trails.iter().all(|trail| trail["last"] == 0) {
        problems.push("the archive has no audit events".to_owned());
    }
    let table = columns(["TRAIL", "IN CLUSTER", "ARCHIVED", "LAST", "HASH"], &rows);
    match arguments.cluster.output {
        Output::Table if problems.is_empty() => print(&format!("{table}the audit log is intact\n"))?,
        Output::Table => print(&format!("{table}{}\n", problems.join("\n")))?,
        Output::Json => print_json(&json!({ "trails": trails, "problems": problems }))?,
    }
    if !problems.is_empty() {
        return Err(failure!(
            "{} problems found in the audit log; if the cluster's disks were rolled back, give a later time as --since",
            problems.len()
        ));
    }
    Ok(())
}

async fn check_archive(
    source: Source<'_>,
    trail: Trail,
    head: &Head,
    since_ms: u64,
) -> Result<Verifier, CommandError> {
    let (objects, mut verifier) = (source.objects(trail).await?, Verifier::default());
    let (skipped, checked) =
        objects.split_at(objects.iter().take_while(|name| name.written_ms < since_ms).count());
    if since_ms > 0 {
        // Earlier objects may have expired.
        verifier.skip_to(objects.first().map_or(head.archived, |name| name.first.saturating_sub(1)));
        skipped.iter().for_each(|name| verifier.skip_to(name.last));
    }
    for &name in checked {
        verifier.check(&format!("object {name}"), name.first, name.last, &source.object(trail, name).await?);
    }
    verifier.expect_up_to("the end of the archive", head.archived.max(head.trimmed));
    Ok(verifier)
}

async fn check_cluster(
    source: Source<'_>,
    trail: Trail,
    head: &Head,
    archive: &Verifier,
) -> Result<Verifier, CommandError> {
    let anchor = archive.hash.clone().map(|hash| (archive.last, hash));
    let mut verifier = Verifier { last: head.trimmed, anchor, ..Verifier::default() };
    let last = if matches!(source, Source::Cluster(_)) { head.last.max(archive.last) } else { 0 };
    while verifier.last < last
        && let Some(page) = source.events(trail, verifier.last).await?
    {
        if page.first > verifier.last + 1 {
            // The cluster may have trimmed the trail meanwhile.
            verifier.skip_to(source.head(trail).await?.0.trimmed);
        }
        verifier.check("the cluster's copy", page.first, page.last, &page.text);
    }
    verifier.expect_up_to("the end of the cluster's copy", last);
    Ok(verifier)
}
