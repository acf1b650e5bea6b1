// Begins with the panels, and draws them anew when the page gets another width or other colours.

import { drawAvailability } from './availability.js';
import { drawKeys } from './keys.js';
import { drawLive } from './live.js';
import './slowest.js';
import './state.js';
import './tables.js';

function draw() {
  drawLive();
  drawAvailability();
  drawKeys();
}

let width = 0;
new ResizeObserver(([{ contentRect }]) => {
  if (contentRect.width === width) return;
  width = contentRect.width;
  requestAnimationFrame(draw);
}).observe(document.querySelector('main'));
matchMedia('(prefers-color-scheme: dark)').addEventListener('change', draw);
