// Serves an example's index.html, and bundles its page.ts or page.tsx as page.js on every request.
import { resolve } from 'node:path';
import { context } from 'esbuild';

export const server = process.env.KALAMDB_URL ?? 'http://127.0.0.1:8080';

export async function servePage(dir: string): Promise<void> {
  const page = await context({
    entryPoints: [resolve(dir, 'page')],
    outdir: dir,
    bundle: true,
    write: false,
    define: { SERVER: JSON.stringify(server) },
  });
  const serve = (at: number) => page.serve({ servedir: dir, host: '127.0.0.1', port: at });
  const { PORT } = process.env;
  // If another example is using port 5180, a free port is chosen.
  const { port } = await (PORT ? serve(Number(PORT)) : serve(5180).catch(() => serve(0)));
  console.log(`open http://127.0.0.1:${port} in a browser; press Ctrl+C to stop`);
}
