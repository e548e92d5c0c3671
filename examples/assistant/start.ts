import { servePage } from '../serve.js';

await servePage('examples/assistant');
await import('./agent.js');
