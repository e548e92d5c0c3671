// Generates the section of the benchmarks page that shows costs against the number of users.
import { type Bar, barChart } from './bar_chart.js';

export const SCALE_OUTPUT = 'build/bench/million.json';
export const SCALE_FILE = 'bench/results/published-million.json';

/** The results of bench/features/million.ts. Each stage has `users`, and costs whose keys end with their unit. */
export interface Scale {
  date: string;
  messages: number;
  stages: Record<string, number>[];
}

const CAPTIONS = {
  idle_percent: 'CPU usage of an idle server in % of a core',
  idle_mb: 'Memory of an idle server in MB',
  newest_ms: "CPU time for a user's newest messages in ms",
  insert_ms: 'CPU time for an INSERT in ms',
};

/** Returns the paragraphs of the section, and its charts with paths relative to the repository. */
export function scaleSection({ date, messages, stages }: Scale) {
  const charts = Object.entries(CAPTIONS).map(([key, caption]) => {
    const bars = stages.map(
      (stage): Bar => ({
        label: `${stage.users!.toLocaleString('en-US')} users`,
        value: stage[key]!,
        text: stage[key]!.toLocaleString('en-US', { maximumSignificantDigits: 2 }),
        style: 'subject',
      }),
    );
    const file = `pictures/benchmarks/users-${key.replace('_', '-')}.svg`;
    const values = bars.map(({ label, text }) => `${label}: ${text}.`).join(' ');
    return { path: `docs/${file}`, text: barChart(caption, bars), image: `![${caption}. ${values}](../${file})` };
  });
  const paragraphs = [
    '## Cost and the number of users',
    `Each user signs up through the API, and writes ${messages} messages of 130 bytes to a table with an index. The ` +
      'server is restarted before each measurement, and each request comes from a different random user, so its ' +
      `caches are cold. \`make bench NAME=million\` measured these values on ${date}. Lower is better.`,
    ...charts.map(({ image }) => image),
  ];
  return { paragraphs, charts };
}
