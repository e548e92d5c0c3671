// `@kalamdb/e2e/worker`: runs scrypt in a Web Worker, so that it does not block the page.
import { runTask, type SlotTask } from './slot.js';

/** Handles the requests of `createKeys`. Call it in the script that the `worker` option starts. */
export function serveKeys(): void {
  addEventListener('message', async ({ data }: MessageEvent<SlotTask>) =>
    postMessage(await runTask(data).catch((error) => ({ error: String(error) }))),
  );
}
