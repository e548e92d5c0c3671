// Evaluates the provided alert rules with promtool, which `scripts/setup-clients.sh prometheus` installs.
import assert from 'node:assert/strict';
import { spawnSync } from 'node:child_process';
import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { makeTempDir } from './server.js';

const root = join(import.meta.dirname, '../../..');
const promtool = join(root, 'build/deps/clients/prometheus/usr/bin/promtool');
const INTERVAL_S = 15;

/** The value of each series at one time. */
export type Scrape = Map<string, string>;

/** Scrapes the servers as Prometheus would. */
export async function scrapeAll(urls: string[]): Promise<Scrape> {
  const scrape: Scrape = new Map();
  const read = async (url: string) => {
    const target = `instance="${new URL(url).host}",job="kalamdb"`;
    const text = await fetch(`${url}/metrics`, { signal: AbortSignal.timeout(2000) })
      .then((response) => response.text())
      .catch(() => '');
    scrape.set(`up{${target}}`, text ? '1' : '0');
    for (const [, name, labels, value] of text.matchAll(/^(\w+)(?:\{(.*)\})? (\S+)$/gm)) {
      scrape.set(`${name}{${labels ? `${labels},` : ''}${target}}`, value);
    }
  };
  await Promise.all(urls.map(read));
  return scrape;
}

/** Returns the alerts that fire at any time, if the scrapes are 15 seconds apart and the last one lasts `minutes`. */
export function firingAlerts(scrapes: Scrape[], minutes = 2): string[] {
  const all = [...scrapes, ...Array<Scrape>((minutes * 60) / INTERVAL_S).fill(scrapes.at(-1)!)];
  const series = new Set(scrapes.flatMap((scrape) => [...scrape.keys()]));
  const [interval, duration] = [`${INTERVAL_S}s`, `${(all.length - 1) * INTERVAL_S}s`];
  const input = [...series].map((name) => ({ series: name, values: all.map((s) => s.get(name) ?? 'stale').join(' ') }));
  const query = {
    expr: `max_over_time(ALERTS{alertstate="firing"}[${duration}])`,
    eval_time: duration,
    exp_samples: [],
  };
  const file = join(makeTempDir(), 'test.json');
  const tests = [{ interval, input_series: input, promql_expr_test: [query] }];
  const rules = join(root, 'docs/operating/alerts.yml');
  writeFileSync(file, JSON.stringify({ rule_files: [rules], evaluation_interval: interval, tests }));

  // The test expects no alert, so its failure lists those that fire.
  const { status, stdout, stderr, error } = spawnSync(promtool, ['test', 'rules', file], { encoding: 'utf8' });
  assert.ifError(error);
  const names = new Set((stdout + stderr).match(/(?<=alertname=")\w+/g));
  assert.equal(status === 0, names.size === 0, stdout + stderr);
  return [...names].sort();
}
