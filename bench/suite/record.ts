// Records the samples of run.sh, which arrive on standard input, for a comparison of two builds.
import { createInterface } from 'node:readline';
import { recordPairs } from '../lib/metrics.js';

for await (const line of createInterface(process.stdin)) {
  const [name, key, value] = line.split(' ');
  // The part `bind` runs inside this build's unit tests, so it cannot measure another build.
  if (name !== 'bind.kalamdb') recordPairs(name, `${key}=${value}`);
}
