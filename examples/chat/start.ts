import { servePage } from '../serve.js';

await servePage('examples/chat');
await import('./assistant.js');
