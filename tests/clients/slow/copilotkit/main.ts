// Serves the page and the runtime of the guide, on the port that is the first argument.
import { readFileSync } from 'node:fs';
import { createServer } from 'node:http';
import { createCopilotNodeListener } from '@copilotkit/runtime/v2/node';
import { runtime } from './runtime.js';

const api = createCopilotNodeListener({ runtime, basePath: '/api' });
const HTML =
  '<!doctype html><link rel="stylesheet" href="/page.css"><main></main><script type="module" src="/page.js"></script>';

createServer((request, response) => {
  const [, file, extension] = /^\/(page\.(js|css))$/.exec(request.url!) ?? [];
  if (request.url!.startsWith('/api/')) {
    api(request, response);
  } else {
    const type = { js: 'text/javascript', css: 'text/css' }[extension] ?? 'text/html';
    response.writeHead(200, { 'content-type': `${type}; charset=utf-8` }).end(file ? readFileSync(file) : HTML);
  }
}).listen(Number(process.argv[2]), '127.0.0.1', () => console.log('listening'));
