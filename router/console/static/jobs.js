// Running and failing jobs.

import { byId, count, nodeLabel, several, span } from './ask.js';
import { fill, make } from './draw.js';

const LISTED_MAX = 20;
/** The jobs by source; null while a source is unavailable. */
const sources = { cluster: null, tables: null };

/** Replaces the jobs of one source. */
export function showJobs(source, jobs) {
  sources[source] = jobs;
  const all = Object.values(sources).flatMap((known) => known ?? []);
  const line = ({ text, progress, isFailing }) => make('li', { class: isFailing && 'warning' }, text,
    typeof progress === 'number' && make('progress', { value: progress, 'aria-label': 'Progress' }));
  const note = Object.values(sources).includes(null) ? 'Some jobs are unknown until the catalogue responds.'
    : all.length === 0 && 'No jobs are running.';
  const rest = all.length > LISTED_MAX && `${count(all.length - LISTED_MAX)} more jobs are not listed.`;
  fill(byId('jobs').querySelector('.body'), make('ul', {}, all.slice(0, LISTED_MAX).map(line)),
    [rest, note].map((text) => text && make('p', { class: 'quiet' }, text)));
}

/** The jobs that the cluster's status mentions. */
export function clusterJobs({ healing, nodes, problems }) {
  const of = (table) => (table ? ` of ${table}` : '');
  const failing = ({ kind, table, node, age_ms: age, error }) =>
    ({ text: `The ${kind} job${of(table)} on node ${nodeLabel(node)} has been failing for ${span(age)}: ${error}`, isFailing: true });
  const repair = ({ left, total, left_ms: time }) => ({
    text: `Repair: ${count(total - left)} of ${count(total)} replicas rebuilt${time === null ? '' : `, up to ${span(time)} left`}`,
    progress: 1 - left / Math.max(1, total),
  });
  const drain = ({ node, copies }) => ({ text: `Drain of node ${nodeLabel(node)}: ${several(copies, 'replica')} left` });
  const snapshot = ({ partition, table, node }) => ({ text: `Snapshot transfer of partition ${partition}${of(table)} to node ${nodeLabel(node)}` });
  return [
    // The verdict describes slow nodes, broken paths and full disks.
    ...problems.jobs.filter(({ kind }) => !['slow', 'path', 'disk_full'].includes(kind)).map(failing),
    ...(healing ? [repair(healing)] : []),
    ...nodes.filter(({ life, copies }) => life === 'draining' && copies > 0).map(drain),
    ...problems.replicas.filter(({ condition }) => condition === 'snapshot').map(snapshot),
  ];
}
