// The geometry of the cluster drawing: boxes on a ring, joined by bundles of parallel lines.

import { html, visible } from "../../lib/html.js";
import { t } from "../../lib/text.js";
import { Sign } from "../../parts/sign.js";

/** @import { Link } from "../../lib/topology.js" */

/** @typedef {{module: string, address: string}} Service */
/** @typedef {{name: string, sign: string, note: string, services?: Service[]}} Station only a server has `services` */
/** @typedef {Station & {x: number, y: number, height: number}} Box by its centre */
/** @typedef {Link & {kind: "wire" | "arrow", label: string}} Line */

const BOX_WIDTH = 136;
const HEAD_HEIGHT = 48;
const ROW_HEIGHT = 38;
const LINE_SPACING = 18;
/** With more boxes the lines cross, and have no space for labels. */
const LABELLED_MAX = 3;

/**
 * Names and addresses tend to differ at their ends.
 * @param {string} text @param {number} max
 */
const shortened = (text, max) => (text.length > max ? `${text.slice(0, 4)}…${text.slice(5 - max)}` : text);

/**
 * The first two boxes are side by side at the top.
 * @param {Station[]} stations @param {number} rows @returns {Box[]}
 */
function arrange(stations, rows) {
  const count = stations.length;
  const tallest = HEAD_HEIGHT + rows * ROW_HEIGHT + 4;
  const across = count <= LABELLED_MAX ? 135 / Math.sin(Math.PI / Math.max(2, count)) : 42 * count;
  const down = count <= LABELLED_MAX ? tallest / 3 + 68 : (count * (tallest + 40)) / 5;
  return stations.map((station, index) => {
    const angle = (2 * Math.PI * (index - 0.5)) / count;
    const height = station.services ? tallest : HEAD_HEIGHT;
    return { ...station, x: across * Math.sin(angle), y: -down * Math.cos(angle), height };
  });
}

/** @param {{box: Box, rows: number}} props */
function StationBox({ box: { name, sign, note, services, x, y, height }, rows }) {
  const all = services ?? [];
  const shown = all.length > rows ? all.slice(0, rows - 1) : all;
  const chips = shown.map(
    ({ module, address }, row) => html`
      <g class="service" transform="translate(8 ${HEAD_HEIGHT + row * ROW_HEIGHT})">
        <rect width=${BOX_WIDTH - 16} height=${ROW_HEIGHT - 4} rx="5" />
        <text x="8" y=${address ? 14 : 21}>${shortened(module, 15)}</text>
        <text x="8" y="28" class="address">${shortened(address, 15)}</text>
      </g>`,
  );
  return html`
    <g class="station ${sign}" translate="no" transform="translate(${x - BOX_WIDTH / 2} ${y - height / 2})">
      <title>${name}</title>
      <rect width=${BOX_WIDTH} height=${height} rx=${services ? 8 : height / 2} />
      <svg x="10" y="15" width="18" height="18"><${Sign} sign=${sign} /></svg>
      <text x="35" y="22">${shortened(name, 13)}</text>
      <text x="35" y="36" class="note">${note}</text>
      ${chips}
      ${shown.length < all.length && html`<text x="16" y=${height - 20} class="note">${t("fleetMore", { count: all.length - shown.length })}</text>`}
    </g>`;
}

/**
 * Draws along the x axis, which is rotated to run from the left box to the right one.
 * @param {{line: Line, lines: Line[], boxes: Box[]}} props
 */
function Connection({ line, lines, boxes }) {
  const ends = [line.one, line.other];
  const [left, right] = boxes.filter(({ name }) => ends.includes(name)).sort((a, b) => a.x - b.x);
  if (!right) return null;
  const isLabelled = boxes.length <= LABELLED_MAX;
  const bundle = lines.filter(({ one, other }) => ends.includes(one) && ends.includes(other));
  const spacing = Math.min(LINE_SPACING / (isLabelled ? 1 : 2), Math.min(left.height, right.height) / bundle.length);
  const offset = spacing * (bundle.indexOf(line) - (bundle.length - 1) / 2);
  const angle = Math.atan2(right.y - left.y, right.x - left.x);
  const [cos, sin] = [Math.cos(angle), Math.sin(angle)];
  /** How far the line runs inside a box. @param {Box} box @param {number} shift */
  const inside = ({ height }, shift) =>
    Math.min((BOX_WIDTH / 2 + shift * sin) / cos, (height / 2 - shift * cos * Math.sign(sin)) / Math.abs(sin));
  const length = Math.hypot(right.x - left.x, right.y - left.y);
  const [start, end] = [inside(left, offset), length - inside(right, -offset)];
  const hasHead = line.kind === "arrow" && ["ready", "under_way"].includes(line.state);
  const label = isLabelled ? line.label : "";
  const signWidth = line.state === "ready" ? 0 : 16;
  const width = signWidth + (label ? 5 * label.length + 10 : 0);
  const degrees = (180 * angle) / Math.PI;
  return html`
    <g class="${line.kind} ${line.state}" data-ends=${visible(ends.join(" – "))}
      transform="translate(${left.x} ${left.y}) rotate(${degrees}) translate(0 ${offset})">
      <path d=${hasHead ? `M${start + 5} 0H${end - 5}` : `M${start - 12} 0H${end + 12}`} />
      ${hasHead && html`<path class="head" d=${line.other === right.name ? `M${end} 0l-11 -6v12z` : `M${start} 0l11 -6v12z`} />`}
      <g transform="translate(${(start + end - width) / 2} 0)">
        <rect y="-7" width=${width} height="14" rx="7" />
        ${signWidth > 0 && html`<g transform="rotate(${-degrees} 9 0)"><svg x="2" y="-7" width="14" height="14"><${Sign} sign=${line.state} /></svg></g>`}
        <text x=${(width + signWidth) / 2} y="3.5">${label}</text>
      </g>
    </g>`;
}

/** @param {{stations: Station[], lines: Line[]}} props */
export function Drawing({ stations, lines }) {
  const busiest = Math.max(1, ...stations.map(({ services = [] }) => services.length));
  const rows = Math.min(busiest, stations.length <= LABELLED_MAX ? 4 : 2);
  const boxes = arrange(stations, rows);
  const halfWidth = Math.max(135, ...boxes.map(({ x }) => x)) + BOX_WIDTH / 2 + 2;
  const top = Math.min(...boxes.map(({ y, height }) => y - height / 2)) - 2;
  const bottom = Math.max(...boxes.map(({ y, height }) => y + height / 2)) + 2;
  const faultsOnTop = lines.toSorted((a, b) => Number(a.state !== "ready") - Number(b.state !== "ready"));
  return html`
    <svg viewBox="${-halfWidth} ${top} ${2 * halfWidth} ${bottom - top}" aria-hidden="true">
      ${faultsOnTop.map((line) => html`<${Connection} line=${line} lines=${lines} boxes=${boxes} />`)}
      ${boxes.map((box) => html`<${StationBox} box=${box} rows=${rows} />`)}
    </svg>`;
}
