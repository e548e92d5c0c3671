// Draws horizontal bar charts as static SVG.

export interface Bar {
  label: string;
  value: number;
  /** The value as it is displayed. */
  text: string;
  style: 'subject' | 'baseline' | 'reference';
}

// The chart is narrow, and has its labels above the bars, so that its text stays legible on a phone.
const WIDTH = 380;
const MARGIN = 12;
const HEADER_HEIGHT = 32;
const ROW_HEIGHT = 38;
const BAR_HEIGHT = 12;
const DISPLAY_SCALE = 1.15;

// The background is opaque, because some browsers apply the system's color scheme to an image instead of the page's.
const STYLE = `
  text { font: 14px system-ui, sans-serif; fill: #24292f; }
  text.subject { font-weight: 600; }
  .caption { font-size: 13px; fill: #57606a; }
  .background { fill: #f6f6f7; }
  rect.subject { fill: #3e63dd; }
  rect.baseline { fill: #848b98; }
  rect.reference { fill: none; stroke: #848b98; }
  @media (prefers-color-scheme: dark) {
    text { fill: #dfdfd6; }
    .caption { fill: #a8adb7; }
    .background { fill: #202127; }
    rect.subject { fill: #7c96ff; }
  }`;

const escape = (text: string) => text.replaceAll('&', '&amp;').replaceAll('<', '&lt;');

/** Returns an SVG document. The bars start at zero and have a linear scale. */
export function barChart(caption: string, bars: Bar[]): string {
  const height = HEADER_HEIGHT + bars.length * ROW_HEIGHT + MARGIN / 2;
  const largest = Math.max(...bars.map(({ value }) => value));
  const rows = bars.flatMap(({ label, value, text, style }, i) => {
    const y = HEADER_HEIGHT + i * ROW_HEIGHT + 14;
    const length = Math.max(1, Math.round(((WIDTH - 2 * MARGIN) * value) / largest));
    return [
      `<text class="${style}" x="${MARGIN}" y="${y}">${escape(label)}</text>`,
      `<text class="${style}" x="${WIDTH - MARGIN}" y="${y}" text-anchor="end">${escape(text)}</text>`,
      `<rect class="${style}" x="${MARGIN}" y="${y + 6}" width="${length}" height="${BAR_HEIGHT}" rx="2"/>`,
    ];
  });
  const size = `width="${Math.round(WIDTH * DISPLAY_SCALE)}" height="${Math.round(height * DISPLAY_SCALE)}"`;
  return [
    `<svg xmlns="http://www.w3.org/2000/svg" ${size} viewBox="0 0 ${WIDTH} ${height}">`,
    `<style>${STYLE}\n</style>`,
    `<rect class="background" width="${WIDTH}" height="${height}" rx="8"/>`,
    `<text class="caption" x="${MARGIN}" y="22">${escape(caption)}</text>`,
    ...rows,
    '</svg>\n',
  ].join('\n');
}
