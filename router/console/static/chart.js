// Line charts of evenly spaced values. A null value is a gap.

import { fill, make } from './draw.js';

/** Space for the value labels on the right and the time labels below, in pixels. */
export const AXIS = { right: 50, bottom: 18 };
const TOP = 6;

/** A round number that is at least this value, and whose half is round too. */
function ceiling(value) {
  const power = 10 ** Math.floor(Math.log10(value));
  return power * [1, 2, 4, 6, 8, 10].find((factor) => factor * power >= value);
}

/** The line and the area of each run of values. */
function paths(values, x, y) {
  const runs = [];
  values.forEach((value, at) => {
    if (value === null) return;
    if (at === 0 || values[at - 1] === null) runs.push([]);
    runs.at(-1).push([x(at).toFixed(1), y(value).toFixed(1)]);
  });
  // `h0` makes a single point visible.
  const line = (run) => `M${run.join('L')}h0`;
  return [
    make('path', { class: 'area', d: runs.map((run) => `${line(run)}V${y(0)}H${run[0][0]}Z`).join('') }),
    make('path', { class: 'curve', d: runs.map(line).join('') }),
  ];
}

/**
 * Draws `lines`, each with `values` and a `colour`, over the last `minutes`. The value axis reaches at least `floor`
 * and is labelled by `format`. `cursor` is the index to mark, or null.
 */
export function chart(place, { lines, floor, format, minutes, cursor }) {
  const [width, height] = [place.clientWidth - AXIS.right, place.clientHeight - AXIS.bottom];
  const top = ceiling(Math.max(floor, ...lines.flatMap(({ values }) => values)));
  const x = (at) => (at / (lines[0].values.length - 1)) * width;
  const y = (value) => height - (value / top) * (height - TOP);
  const tick = (value) => [
    make('line', { class: 'tick', x2: width, y1: y(value), y2: y(value) }),
    make('text', { x: width + 6, y: y(value) + 4 }, value === 0 ? '0' : format(value)),
  ];
  fill(place, make('svg', { width: '100%', height: '100%', 'aria-hidden': 'true' },
    (height > 60 ? [0, top / 2, top] : [0, top]).map(tick),
    make('text', { y: height + 15 }, `${minutes} min ago`),
    make('text', { x: width, y: height + 15, 'text-anchor': 'end' }, 'now'),
    lines.toReversed().map(({ values, colour }) => make('g', { '--place': `var(--${colour})` }, paths(values, x, y))),
    cursor !== null && make('line', { class: 'mark', x1: x(cursor), x2: x(cursor), y2: height })));
}

/** A chart without axes of values between 0 and 1. */
export function sparkline(values) {
  return make('svg', { class: 'spark', viewBox: `0 0 ${values.length - 1} 20`, preserveAspectRatio: 'none', 'aria-hidden': 'true' },
    paths(values, (at) => at, (value) => 20 - value * 20));
}
