// Numbers with their units.

const digits = new Map();
function fixed(value, places) {
  if (!digits.has(places)) digits.set(places, new Intl.NumberFormat('en', { minimumFractionDigits: places, maximumFractionDigits: places }));
  return digits.get(places).format(value);
}

export const count = n => (n === null || n === undefined ? '' : fixed(n, 0));

// Three digits that count.
function short(value) {
  const size = Math.abs(value);
  return fixed(value, size >= 100 || value === 0 ? 0 : size >= 10 ? 1 : 2);
}

// A number that may be a small fraction.
export const rate = value => (value > 0 && value < 0.01 ? fixed(value, 3) : short(value));

export function seconds(value) {
  if (value === null || value === undefined) return '';
  if (value === 0) return '0';
  if (value < 1e-3) return `${short(value * 1e6)} µs`;
  if (value < 1) return `${short(value * 1e3)} ms`;
  if (value < 120) return `${short(value)} s`;
  if (value < 7200) return `${short(value / 60)} min`;
  return value < 172800 ? `${short(value / 3600)} h` : `${short(value / 86400)} d`;
}

export const nanos = ns => seconds(ns === null || ns === undefined ? ns : ns / 1e9);

export function bytes(value) {
  if (value === null || value === undefined) return '';
  let [unit, size] = [0, value];
  while (size >= 1024 && unit < 5) [unit, size] = [unit + 1, size / 1024];
  return `${unit ? short(size) : Math.round(size)} ${['B', 'KiB', 'MiB', 'GiB', 'TiB', 'PiB'][unit]}`;
}

export const share = value => `${fixed(100 * value, value < 0.1 ? 1 : 0)} %`;

// How long ago a time was, or how far off it is.
export function since(time, now = Date.now()) {
  if (!time) return '';
  const passed = (now - Date.parse(time)) / 1000;
  const length = seconds(Math.max(1, Math.abs(passed))).replace(/\.\d+ (s|min)/, ' $1');
  return passed >= 0 ? `${length} ago` : `in ${length}`;
}

export const lasts = (time, now = Date.now()) => (time ? seconds(Math.max(0.001, (now - Date.parse(time)) / 1000)) : '');

export const moment = time => (time ? new Date(time).toISOString().replace('T', ' ').slice(0, 19) + ' UTC' : '');
