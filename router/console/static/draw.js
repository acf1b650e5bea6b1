// Draws numbers and texts. It knows neither where they come from nor what they mean.

const SVG = 'http://www.w3.org/2000/svg';
/** Room on the right for what heights mean, in pixels. */
export const GUTTER = 52;
const SHAPES = new Set(['svg', 'g', 'path', 'rect', 'line', 'text', 'title', 'defs', 'pattern']);

/** An element with attributes and children. Texts enter as text, whatever stands in them. */
export function make(name, attributes = {}, ...children) {
  const made = SHAPES.has(name) ? document.createElementNS(SVG, name) : document.createElement(name);
  for (const [key, value] of Object.entries(attributes)) {
    if (value === undefined || value === null || value === false) continue;
    // The policy of the page forbids styles in attributes, not those that a script sets.
    if (key.startsWith('--')) made.style.setProperty(key, value);
    else if (typeof value === 'function') made.addEventListener(key, value);
    else made.setAttribute(key, value === true ? '' : value);
  }
  made.append(...children.flat(3).filter((child) => child !== null && child !== undefined && child !== false));
  return made;
}

/** Puts new children in place of the old ones. Whoever has come to one by keyboard stays there. */
export function fill(place, ...children) {
  const key = place.contains(document.activeElement) ? document.activeElement.dataset.key : undefined;
  place.replaceChildren(...children.flat(3).filter(Boolean));
  if (key) place.querySelector(`[data-key="${CSS.escape(key)}"]`)?.focus({ preventScroll: true });
}

/** A table. Each row has a `head` and `cells`, which are pairs of a text and whether it signals a problem. */
export function table(columns, rows) {
  const cell = ([text, isBad], at) => make('td', { 'data-name': columns[at + 1], class: isBad && 'is-bad' }, text || '–');
  const row = ({ head, cells, isQuiet }) => make('tr', { class: isQuiet && 'quiet' }, make('th', { scope: 'row' }, head), cells.map(cell));
  return make('table', {}, make('thead', {}, make('tr', {}, columns.map((name) => make('th', { scope: 'col' }, name)))),
    make('tbody', {}, rows.map(row)));
}

/** A text whose commands, between backticks, look like commands. */
export function prose(text) {
  return text.split('`').map((words, at) => (at % 2 === 1 ? make('code', {}, words) : words));
}

/** Heights from 0 to 1 for values between two powers of ten. */
export function byFactors(least, most) {
  const [from, until] = [Math.log10(least), Math.log10(most)];
  return (value) => Math.min(1, Math.max(0, (Math.log10(value) - from) / (until - from)));
}

/**
 * Draws lanes of the same stretch of time below each other.
 *
 * `of` has `from`, `until` and `step` in seconds; `spans`, each with `from`, `until` and `kind`, which lie behind all
 * lanes; `gaps`, pairs of seconds; and `lanes`, each with a `name`, a `height` in pixels, `ticks` (pairs of height and
 * text), and `bars` (pairs of second and height) or `lines` (lists of such pairs, in which a gap has no height) with
 * their `names`.
 * Yields what moves the mark to a second.
 */
export function timeline(place, of) {
  const width = Math.max(280, place.clientWidth) - GUTTER;
  const x = (second) => ((second - of.from) / (of.until - of.from)) * width;
  const stretch = (from, until) => {
    const [left, right] = [from, until].map((second) => Math.min(width, Math.max(0, x(second))));
    return { x: left.toFixed(1), width: Math.max(1.5, right - left).toFixed(1) };
  };
  let top = 0;
  const lanes = of.lanes.map((lane) => {
    const drawn = laneAt(top, lane, { width, x, stretch, step: of.step });
    top += lane.height + 30;
    return drawn;
  });
  const span = ({ from, until, kind }) => make('rect', { class: `span is-${kind}`, height: top, ...stretch(from, until) });
  const gap = ([from, until]) => make('rect', { fill: 'url(#hatched)', height: top, ...stretch(from, until) });
  const mark = make('line', { class: 'mark', y1: 0, y2: top, visibility: 'hidden' });
  const tile = { id: 'hatched', width: 6, height: 6, patternUnits: 'userSpaceOnUse', patternTransform: 'rotate(45)' };
  const hatched = make('pattern', tile, make('rect', { class: 'hatch', width: 2, height: 6 }));
  fill(place, make('svg', { width: width + GUTTER, height: top + 16, 'aria-hidden': 'true' },
    make('defs', {}, hatched), of.spans.map(span), of.gaps.map(gap), lanes, hours(of, x, width, top + 13), mark));
  return (second) => {
    const at = x(Math.min(second, of.until)).toFixed(1);
    mark.setAttribute('x1', at);
    mark.setAttribute('x2', at);
    mark.setAttribute('visibility', 'visible');
  };
}

function laneAt(top, lane, { width, x, stretch, step }) {
  const base = top + 22 + lane.height;
  const y = (height) => (base - height * lane.height).toFixed(1);
  const drawn = [make('text', { class: 'name', y: top + 13 }, lane.name), legend(lane.names ?? [], width, top + 13)];
  for (const [height, text] of [[0, ''], ...lane.ticks]) {
    drawn.push(make('line', { class: 'tick', x1: 0, x2: width, y1: y(height), y2: y(height) }));
    drawn.push(make('text', { x: width + 6, y: Number(y(height)) + 4 }, text));
  }
  for (const [second, height] of lane.bars ?? []) {
    const tall = Math.max(3, height * lane.height);
    const bar = { class: 'bar', y: (base - tall).toFixed(1), height: tall.toFixed(1) };
    drawn.push(make('rect', { ...bar, ...stretch(second, second + step) }));
  }
  (lane.lines ?? []).forEach((points, rank) => {
    let path = '';
    let last = null;
    for (const [second, height] of points) {
      // A value holds for its whole step.
      const begins = last === second ? 'L' : 'M';
      if (height !== null) path += `${begins}${x(second).toFixed(1)} ${y(height)}H${x(second + step).toFixed(1)}`;
      last = height === null ? null : second + step;
    }
    drawn.push(make('path', { class: `line is-${rank}`, d: path }));
  });
  return make('g', {}, drawn);
}

/** A piece of each line with its name, at the right end. */
function legend(names, width, y) {
  const room = 60;
  return names.flatMap((name, rank) => {
    const x = width - (names.length - rank) * room;
    return [make('path', { class: `line is-${rank}`, d: `M${x} ${y - 4}h14` }), make('text', { x: x + 18, y }, name)];
  });
}

/** Times of day, or days if that is too much, where there is room for them. */
function hours(of, x, width, y) {
  const choices = [3600, 7200, 10800, 21600, 43200, 86400];
  const every = choices.find((seconds) => x(of.from + seconds) > 56) ?? 172800;
  const offset = new Date(of.from * 1000).getTimezoneOffset() * 60;
  const labels = [];
  for (let at = Math.ceil((of.from - offset) / every) * every + offset; at < of.until; at += every) {
    const date = new Date(at * 1000);
    const text = every < 86400 ? clock(at) : date.toLocaleDateString('en', { weekday: 'short', day: 'numeric' });
    const isWhole = x(at) > 18 && x(at) < width - 18;
    if (isWhole) labels.push(make('text', { x: x(at).toFixed(1), y, 'text-anchor': 'middle' }, text));
  }
  return labels;
}

/** The time of day of a second since 1970. */
export function clock(second) {
  return new Date(second * 1000).toLocaleTimeString('en-GB', { hour: '2-digit', minute: '2-digit' });
}

/**
 * Draws columns side by side, over the whole width. Each is a list of cells from top to bottom, with `from` and
 * `until` between 0 and 1, `use` between 0 and 1 or nothing if it is not known, and `isRefused`. `chosen` is the place
 * of a cell in the last column.
 */
export function heatmap(canvas, columns, chosen) {
  const ratio = window.devicePixelRatio || 1;
  const [width, height] = [canvas.clientWidth, canvas.clientHeight];
  [canvas.width, canvas.height] = [width * ratio, height * ratio];
  const pen = canvas.getContext('2d');
  pen.scale(ratio, ratio);
  const style = getComputedStyle(canvas);
  const colour = heatColours(canvas);
  const named = (name) => style.getPropertyValue(name).trim();
  const [hatch, unknown, between, ink] = [hatched(pen, named('--hatch')), named('--unknown'), named('--card'), named('--ink')];
  const wide = width / Math.max(1, columns.length);
  columns.forEach((cells, at) => {
    const left = at * wide;
    for (const { cell, top, tall } of placed(cells, height)) {
      pen.fillStyle = cell.use === undefined ? unknown : colour(cell.use);
      pen.fillRect(left, top, wide + 0.5, tall);
      if (cell.isRefused) {
        pen.fillStyle = hatch;
        pen.fillRect(left, top, wide + 0.5, tall);
      }
      if (tall > 5) {
        pen.fillStyle = between;
        pen.fillRect(left, top + tall - 1, wide + 0.5, 1);
      }
    }
  });
  const here = placed(columns.at(-1) ?? [], height)[chosen];
  if (here) {
    pen.strokeStyle = ink;
    pen.lineWidth = 2;
    pen.strokeRect(1, here.top + 1, width - 2, Math.max(2, here.tall - 3));
  }
}

/** The cell at a height of the last column. */
export function cellAt(canvas, cells, y) {
  return placed(cells, canvas.clientHeight).findLast(({ top }) => top <= y)?.cell;
}

/** Cells with places in pixels. Each can be seen, however narrow it is. */
function placed(cells, height) {
  const least = Math.min(4, height / Math.max(1, cells.length));
  const share = (cell) => Math.max(cell.until - cell.from, least / height);
  const all = cells.reduce((sum, cell) => sum + share(cell), 0);
  let top = 0;
  return cells.map((cell) => {
    const tall = (share(cell) / all) * height;
    top += tall;
    return { cell, top: top - tall, tall };
  });
}

/** The colours for a use between 0 and 1, as the style of an element names them from the coolest to the hottest. */
export function heatColours(element) {
  const named = getComputedStyle(element).getPropertyValue('--heat').split(',');
  const colours = named.map((colour) => colour.trim().split(/\s+/).map(Number));
  return (use) => {
    const at = Math.min(use, 0.9999) * (colours.length - 1);
    const [low, high] = colours.slice(Math.floor(at), Math.floor(at) + 2);
    return `rgb(${low.map((value, index) => Math.round(value + (high[index] - value) * (at % 1))).join(' ')})`;
  };
}

function hatched(pen, colour) {
  const tile = document.createElement('canvas');
  [tile.width, tile.height] = [6, 6];
  const brush = tile.getContext('2d');
  brush.strokeStyle = colour;
  brush.lineWidth = 2;
  brush.beginPath();
  for (const shift of [-6, 0, 6]) {
    brush.moveTo(shift, 6);
    brush.lineTo(shift + 6, 0);
  }
  brush.stroke();
  return pen.createPattern(tile, 'repeat');
}
