// Parses the response of GET /metrics, and enforces the Prometheus text format 0.0.4 and its naming conventions.
import assert from 'node:assert/strict';
import { eventually } from './random.js';
import type { Server } from './server.js';
import { settle } from './settle.js';

export interface Sample {
  name: string;
  labels: Record<string, string>;
  value: number;
}
export interface Family {
  name: string;
  type: string;
  help: string;
  samples: Sample[];
}

function parseLabels(text: string, line: string): Record<string, string> {
  const labels: Record<string, string> = {};
  let rest = text;
  while (rest !== '') {
    const found = /^([a-zA-Z_][a-zA-Z0-9_]*)="((?:[^"\\\n]|\\["\\n])*)"(?:,(?=.)|$)/.exec(rest);
    assert.ok(found, `invalid labels: ${line}`);
    assert.ok(!(found[1]! in labels), `duplicate label: ${line}`);
    labels[found[1]!] = found[2]!.replace(/\\(.)/g, (_, c: string) => (c === 'n' ? '\n' : c));
    rest = rest.slice(found[0].length);
  }
  return labels;
}

function parseSample(line: string): Sample {
  const found = /^([a-zA-Z_:][a-zA-Z0-9_:]*)(?:\{(.*)\})? (\S+)$/.exec(line);
  assert.ok(found, `neither comment nor sample: ${line}`);
  const size = line.includes('_offset_') ? found[3]!.replace(/^-/, '') : found[3]!; // Clock offsets may be negative.
  assert.match(size, /^(\d+(\.\d+)?(e[+-]?\d+)?)$/, `expected a finite, non-negative number: ${line}`);
  return { name: found[1]!, labels: parseLabels(found[2] ?? '', line), value: Number(found[3]) };
}

// Returns the metric families in order. Each must consist of a HELP line, a TYPE line and its samples.
function parseFamilies(text: string): Family[] {
  assert.ok(text.endsWith('\n') && !text.includes('\n\n') && !text.includes('\r'));
  const families: Family[] = [];
  const lines = text.slice(0, -1).split('\n');
  for (let i = 0; i < lines.length;) {
    const help = /^# HELP (\S+) (\S.*)$/.exec(lines[i]!);
    assert.ok(help, `HELP expected: ${lines[i]}`);
    const type = /^# TYPE (\S+) (counter|gauge|histogram)$/.exec(lines[i + 1] ?? '');
    assert.ok(type && type[1] === help[1], `TYPE of ${help[1]} expected: ${lines[i + 1]}`);
    const family: Family = { name: help[1]!, type: type[2]!, help: help[2]!, samples: [] };
    for (i += 2; i < lines.length && !lines[i]!.startsWith('#'); i++) {
      family.samples.push(parseSample(lines[i]!));
    }
    families.push(family);
  }
  return families;
}

function checkNames(family: Family): void {
  const { name, type, samples } = family;
  assert.match(name, /^kalamdb_[a-z][a-z0-9]*(_[a-z0-9]+)*$/);
  assert.equal(name.endsWith('_total'), type === 'counter', `${name} is a ${type}`);
  assert.ok(
    !/_(ms|us|ns|millis|micros|minutes|hours|kb|mb|gb|percent|count|sum|bucket)(_|$)/.test(name),
    `${name}: the name must use base units`,
  );
  assert.ok(samples.length > 0, `${name} has no samples`);
  const keys = samples.map((s) => JSON.stringify([s.name, Object.entries(s.labels).sort()]));
  assert.equal(new Set(keys).size, keys.length, `${name}: duplicate sample`);
  if (type !== 'histogram') {
    assert.ok(
      samples.every((s) => s.name === name),
      `${name}: has samples of another metric`,
    );
  }
}

function checkHistogram({ name, samples }: Family): void {
  const buckets = samples.slice(0, -2);
  assert.deepEqual(
    samples.slice(-2).map((s) => s.name),
    [`${name}_sum`, `${name}_count`],
  );
  assert.ok(
    buckets.length > 1 && buckets.every((s) => s.name === `${name}_bucket` && Object.keys(s.labels).join() === 'le'),
  );
  assert.equal(buckets.at(-1)!.labels.le, '+Inf');
  assert.equal(buckets.at(-1)!.value, samples.at(-1)!.value, `${name}: the last bucket must equal the count`);
  for (let i = 1; i < buckets.length; i++) {
    const bound = (b: Sample): number => (b.labels.le === '+Inf' ? Infinity : Number(b.labels.le));
    assert.ok(bound(buckets[i]!) > bound(buckets[i - 1]!), `${name}: bucket bounds must increase`);
    assert.ok(buckets[i]!.value >= buckets[i - 1]!.value, `${name}: buckets must be cumulative`);
  }
}

export class Metrics {
  readonly families: Family[];
  private readonly values = new Map<string, number>();
  constructor(text: string) {
    this.families = parseFamilies(text);
    assert.equal(new Set(this.families.map((f) => f.name)).size, this.families.length, 'duplicate metric family');
    for (const family of this.families) {
      checkNames(family);
      if (family.type === 'histogram') {
        checkHistogram(family);
      }
      for (const s of family.samples) {
        const labels = Object.entries(s.labels).map(([k, v]) => `${k}="${v}"`);
        this.values.set(s.name + (labels.length > 0 ? `{${labels.join(',')}}` : ''), s.value);
      }
    }
  }
  // Returns the value of a sample. `name` omits the "kalamdb_" prefix and includes any labels, as in the response.
  get(name: string): number {
    const value = this.values.get(`kalamdb_${name}`);
    assert.notEqual(value, undefined, `no sample kalamdb_${name}`);
    return value!;
  }
}

export async function scrape(url: string, headers: Record<string, string> = {}): Promise<Metrics> {
  const reply = await fetch(`${url}/metrics`, { headers });
  const text = await reply.text();
  assert.equal(reply.status, 200, text);
  assert.equal(reply.headers.get('content-type'), 'text/plain; version=0.0.4; charset=utf-8');
  return new Metrics(text);
}

/** Waits until the server has `count` HTTP requests in progress, and has done all that it can for them. */
export async function untilPending(server: Server, count: number): Promise<void> {
  await eventually(async () => assert.equal((await scrape(server.url)).get('http_requests_in_progress'), count + 1));
  await settle(server);
}
