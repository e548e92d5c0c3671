// A program that tests file uploads with progress, cancellation and errors. It runs both on Node and in a browser.
import { Auth, createClient, type FileRef, type UploadProgress } from '@kalamdb/client';
import type { ProgramContext } from './lib/program_context.js';

const insert = "INSERT INTO sdk.docs VALUES ($1, FILE('scan'))";

function check(condition: unknown, message: string): void {
  if (!condition) {
    throw new Error(message);
  }
}

async function codeOf(call: Promise<unknown>): Promise<string> {
  return await call.then(
    () => 'no error',
    (error: { code?: string }) => error.code ?? String(error),
  );
}

export async function run({ url, token }: ProgramContext): Promise<void> {
  const client = createClient({ url, auth: Auth.jwt(token) });
  const inPage = typeof XMLHttpRequest === 'function';
  const count = async () => (await client.sql`SELECT id FROM sdk.docs`).length;

  const reports: UploadProgress[] = [];
  const scan = new Blob(['0123456789'.repeat(500_000)], { type: 'text/plain' });
  await client.queryWithFiles(insert, { scan }, [1n], (progress) => reports.push(progress));
  const [row] = await client.sql<{ scan: FileRef }>`SELECT scan FROM sdk.docs`;
  check(row!.scan.size === 5_000_000 && row!.scan.mime === 'text/plain', JSON.stringify(row));
  const percents = reports.map(({ percent }) => percent);
  check(
    !inPage || (percents.at(-1) === 100 && percents.every((p, i) => i === 0 || p >= percents[i - 1]!)),
    `progress: ${percents}`,
  );

  check((await codeOf(client.queryWithFiles(insert, { other: scan }, [2]))) === 'MISSING_FILE', 'missing file part');
  // The server responds before it has received the whole request body.
  const large = new Blob(Array.from({ length: 20 }, () => scan));
  const code = await codeOf(client.queryWithFiles(insert, { scan: large }, [2], () => undefined));
  check(code === 'FILE_TOO_LARGE', `too large: ${code}`);

  // The file is large enough that the first progress event occurs long before the upload ends.
  const aborter = new AbortController();
  const slow = new Blob(Array.from({ length: 19 }, () => scan));
  const sending = codeOf(
    client.queryWithFiles(insert, { scan: slow }, [3], () => aborter.abort(), { signal: aborter.signal }),
  );
  if (!inPage) {
    setTimeout(() => aborter.abort(), 5);
  }
  check((await sending) === 'ABORTED', `aborted: ${await sending}`);
  const early = await codeOf(client.queryWithFiles(insert, { scan }, [4], () => undefined, { signal: aborter.signal }));
  check(early === 'ABORTED', `aborted before the call: ${early}`);
  check((await count()) === 1, 'a failed upload inserted a row');
  await client.disconnect();
}
