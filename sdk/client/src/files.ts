// `queryWithFiles`: statements that upload files.
import type { AllowedSql } from './allowed.js';
import type { Core } from './core.js';
import type { RequestOptions } from './http.js';
import type { Reply } from './queries.js';
import type { AnyTables } from './schema.js';
import { sizeOfFile, type NativeFile } from './uploads.js';

export interface UploadProgress {
  /** The zero-based index of the file that is being uploaded. */
  file_index: number;
  total_files: number;
  file_name: string;
  bytes_sent: number;
  total_bytes: number;
  percent: number;
}

function progressOf(files: [string, Blob | Uint8Array | NativeFile][], sent: number): UploadProgress {
  let total = 0;
  const ends = files.map(([, file]) => (total += sizeOfFile(file)));
  const index = ends.filter((end) => end <= sent && end < total).length;
  const arrived = Math.min(sent, total); // `sent` can exceed the file sizes, because it includes multipart overhead
  return {
    file_index: index,
    total_files: files.length,
    file_name: files[index]?.[0] ?? '',
    bytes_sent: arrived,
    total_bytes: total,
    percent: total ? Math.round((arrived / total) * 100) : 100,
  };
}

// Returns a replacement for fetch() that reports upload progress. It uses XMLHttpRequest, because fetch() cannot do
// this. The signal must not be aborted yet, which `runAttempt` ensures.
function fetchWithProgress(onSent: (bytes: number) => void): typeof fetch {
  return (url, init = {}) =>
    new Promise((done, fail) => {
      const request = new XMLHttpRequest();
      request.open('POST', String(url));
      new Headers(init.headers).forEach((value, name) => request.setRequestHeader(name, value));
      request.upload.onprogress = (event) => onSent(event.loaded);
      request.onload = () => {
        const headers = request
          .getAllResponseHeaders()
          .trim()
          .split(/\r?\n/)
          .map((line) => line.split(/: (.*)/, 2));
        done(new Response(request.responseText, { status: request.status, headers: headers as [string, string][] }));
      };
      request.onerror = request.onabort = () => fail(new TypeError('the upload was aborted'));
      init.signal?.addEventListener('abort', () => request.abort());
      request.send(init.body as FormData);
    });
}

export interface FileCalls<S = AnyTables> {
  /**
   * Runs one INSERT or UPDATE that uploads files. `FILE('name')` in the statement refers to an entry of `files`:
   *
   *     await client.queryWithFiles(`INSERT INTO app.docs (id, scan) VALUES ($1, FILE('scan'))`, { scan: file }, [1]);
   *
   * A file is a `Blob` or a `Uint8Array`, such as the result of Node's `readFile`. In React Native, it is
   * `{ uri, name, type }`. `onProgress` reports sizes only in browsers. Rejects with a `KalamError`.
   */
  queryWithFiles(
    sql: AllowedSql<S>,
    files: Record<string, Blob | Uint8Array | NativeFile>,
    params?: readonly unknown[],
    onProgress?: (progress: UploadProgress) => void,
    options?: RequestOptions,
  ): Promise<Reply>;
}

export const createFileCalls = ({ run }: Core): FileCalls => ({
  async queryWithFiles(sql, files, params = [], onProgress, options) {
    const entries = Object.entries(files);
    const hasProgress = onProgress && typeof XMLHttpRequest === 'function';
    const fetch = hasProgress ? fetchWithProgress((sent) => onProgress(progressOf(entries, sent))) : undefined;
    return run({ sql, params: params.slice(), reason: options?.reason }, { ...options, files, fetch });
  },
});
