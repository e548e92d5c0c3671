// Serves the page. The editor needs no backend.
import { servePage } from '../serve.js';

await servePage('examples/editor');
