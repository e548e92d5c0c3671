// worker.ts SIDE ADDRESS: runs the worker of one side, in a process of its own so that its CPU time can be reported.
import { fail } from './workload.js';

process.title = 'worker';
const [side, address] = process.argv.slice(2);
const { runWorker } = await import(`./${side}.js`);
await runWorker(address).catch(fail);
