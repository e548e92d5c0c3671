// Serves the page of an example: index.html, and page.ts or page.tsx as page.js, made anew at each request.
import { resolve } from 'node:path';
import { context } from 'esbuild';

export const server = process.env.KALAMDB_URL ?? 'http://127.0.0.1:8080';

export async function servePage(folder: string): Promise<void> {
  const page = await context({
    entryPoints: [resolve(folder, 'page')],
    outdir: folder,
    bundle: true,
    write: false,
    define: { SERVER: JSON.stringify(server) },
  });
  const serve = (at: number) => page.serve({ servedir: folder, host: '127.0.0.1', port: at });
  const { PORT } = process.env;
  const { port } = await (PORT ? serve(Number(PORT)) : serve(5180).catch(() => serve(0))); // another example has 5180
  console.log(`open http://127.0.0.1:${port} in a browser, Ctrl+C ends it`);
}
