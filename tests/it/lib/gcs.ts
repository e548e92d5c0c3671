// A fake Google Cloud Storage server with a token service and the parts of the XML API that KalamDB uses. It verifies
// all input: JWT assertions against the service account's public key, the expiry of access tokens, and content against
// its checksum. Its bucket has versioning, and the JSON API lists the versions.
import { createHash, createPublicKey, generateKeyPairSync, randomBytes, verify } from 'node:crypto';
import { createServer, type IncomingMessage, type ServerResponse } from 'node:http';
import { position, Versions } from './object_versions.js';
import { listen } from './ports.js';
import { escapeXml as escape } from './store_rules.js';

// timing: Google limits the write rate and the lifetime of tokens in real time, and the server must tolerate both
const nowMs = () => performance.now();

const pageItems = 1000;

class GcsError extends Error {
  constructor(
    readonly status: number,
    readonly code: string,
    message: string,
  ) {
    super(message);
  }
}

export class Gcs {
  readonly bucket = 'gcs-bucket';
  readonly objects = new Map<string, Buffer>();
  readonly versions = new Versions();
  tokensIssued = 0;
  throttledWrites = 0;
  revokeEvery = Infinity; // All tokens are revoked each time this many requests have been received.
  onRequest?: () => void; // Called before each request is served.
  private requests = 0;
  private readonly writtenAt = new Map<string, number>();
  private readonly uploads = new Map<string, Map<number, Buffer>>();
  // expiry time of each access token, in milliseconds since the epoch
  private readonly tokens = new Map<string, number>();
  private readonly keys = generateKeyPairSync('rsa', { modulusLength: 2048 });
  private readonly server = createServer((request, response) => void this.handle(request, response));
  url = '';

  static async start(): Promise<Gcs> {
    const gcs = new Gcs();
    gcs.url = `http://127.0.0.1:${await listen(gcs.server)}`;
    return gcs;
  }

  async stop(): Promise<void> {
    this.server.closeAllConnections();
    await new Promise((done) => this.server.close(done));
  }

  // Returns the service account key in the format that Google issues, including fields that KalamDB does not use.
  get account(): Record<string, string> {
    return {
      type: 'service_account',
      project_id: 'test',
      client_email: 'tester@test.iam.gserviceaccount.com',
      private_key: this.keys.privateKey.export({ type: 'pkcs8', format: 'pem' }) as string,
      token_uri: `${this.url}/token`,
    };
  }

  private async handle(request: IncomingMessage, response: ServerResponse): Promise<void> {
    const chunks: Buffer[] = [];
    for await (const chunk of request) {
      chunks.push(chunk as Buffer);
    }
    this.onRequest?.();
    try {
      const url = new URL(request.url!, this.url);
      this.serve(request, url, Buffer.concat(chunks), response);
    } catch (e) {
      const error = e instanceof GcsError ? e : new GcsError(500, 'InternalError', String(e));
      response.writeHead(error.status, { 'content-type': 'application/xml' });
      response.end(
        request.method === 'HEAD'
          ? ''
          : `<?xml version='1.0'?><Error><Code>${error.code}</Code><Message>${escape(error.message)}` +
              '</Message></Error>',
      );
    }
  }

  private serve(request: IncomingMessage, url: URL, body: Buffer, response: ServerResponse): void {
    if (url.pathname === '/token') {
      this.issueToken(body, response);
      return;
    }
    this.checkToken(request);
    if (url.pathname === `/storage/v1/b/${this.bucket}/o`) {
      this.listVersions(url.searchParams, response);
      return;
    }
    const path = decodeURIComponent(url.pathname).slice(1);
    const [bucket] = path.split('/', 1);
    if (bucket !== this.bucket) {
      throw new GcsError(404, 'NoSuchBucket', 'The specified bucket does not exist.');
    }
    const key = path.slice(bucket.length + 1);
    if (key === '') {
      this.list(url.searchParams, response);
    } else if (request.method === 'GET' || request.method === 'HEAD') {
      this.read(request, key, response);
    } else if (request.method === 'DELETE') {
      this.remove(key, url.searchParams, response);
    } else {
      this.write(request, key, url.searchParams, body, response);
    }
  }

  // ---- authentication ----

  private issueToken(body: Buffer, response: ServerResponse): void {
    const form = new URLSearchParams(body.toString());
    const [header, claims, signature] = (form.get('assertion') ?? '').split('.');
    const good = verify(
      'sha256',
      Buffer.from(`${header}.${claims}`),
      createPublicKey(this.keys.privateKey),
      Buffer.from(signature ?? '', 'base64url'),
    );
    const payload = JSON.parse(Buffer.from(claims ?? '', 'base64url').toString() || '{}') as Record<string, unknown>;
    const now = Date.now() / 1000;
    const isCurrent = Math.abs(Number(payload.iat) - now) < 60 && Number(payload.exp) - Number(payload.iat) <= 3600;
    if (
      !good ||
      !isCurrent ||
      payload.iss !== this.account.client_email ||
      payload.aud !== this.account.token_uri ||
      !form.get('grant_type')?.endsWith('jwt-bearer')
    ) {
      response.writeHead(400, { 'content-type': 'application/json' });
      response.end(JSON.stringify({ error: 'invalid_grant', error_description: 'Invalid JWT Signature.' }));
      return;
    }
    const token = randomBytes(20).toString('hex');
    this.tokens.set(token, nowMs() + 3_600_000);
    this.tokensIssued++;
    response.writeHead(200, { 'content-type': 'application/json' });
    response.end(JSON.stringify({ access_token: token, expires_in: 3599, token_type: 'Bearer' }));
  }

  private checkToken(request: IncomingMessage): void {
    if (++this.requests % this.revokeEvery === 0) {
      this.tokens.clear();
    }
    const until = this.tokens.get((request.headers.authorization ?? '').replace(/^Bearer /, ''));
    if (until === undefined || until < nowMs()) {
      throw new GcsError(401, 'AuthenticationRequired', 'Authentication required.');
    }
  }

  // ---- objects ----

  /** Returns the generation of an object's live version, or "0". */
  private generation(key: string): string {
    return this.versions.below(key).find((v) => v.key === key && v.state === 'current')?.id ?? '0';
  }

  private read(request: IncomingMessage, key: string, response: ServerResponse): void {
    const content = this.objects.get(key);
    if (content === undefined) {
      throw new GcsError(404, 'NoSuchKey', 'The specified key does not exist.');
    }
    const range = /^bytes=(\d+)-(\d*)$/.exec(request.headers.range ?? '');
    if (range === null) {
      response.writeHead(200, { 'content-length': content.length, 'x-goog-generation': this.generation(key) });
      response.end(request.method === 'HEAD' ? '' : content);
      return;
    }
    const from = Number(range[1]);
    const to = Math.min(range[2] === '' ? Infinity : Number(range[2]), content.length - 1);
    if (from > to) {
      throw new GcsError(416, 'InvalidRange', 'The requested range cannot be satisfied.');
    }
    response.writeHead(206, {
      'content-length': to - from + 1,
      'content-range': `bytes ${from}-${to}/${content.length}`,
    });
    response.end(content.subarray(from, to + 1));
  }

  private remove(key: string, query: URLSearchParams, response: ServerResponse): void {
    let there: boolean;
    if (query.has('uploadId')) {
      there = this.uploads.delete(query.get('uploadId')!);
    } else if (query.has('generation')) {
      if (!this.versions.mayDelete) {
        throw new GcsError(403, 'AccessDenied', 'Access denied.');
      }
      const state = this.versions.deleteVersion(key, query.get('generation')!);
      there = state === 'current' ? this.objects.delete(key) : state !== undefined;
    } else {
      there = this.objects.delete(key);
      this.versions.delete(key);
    }
    if (!there) {
      throw new GcsError(404, 'NoSuchKey', 'The specified key does not exist.');
    }
    response.writeHead(204).end();
  }

  // An object accepts one write per second. Source: Cloud Storage, "Quotas & limits".
  private store(key: string, content: Buffer): void {
    if (nowMs() - (this.writtenAt.get(key) ?? -Infinity) < 1000) {
      this.throttledWrites++;
      throw new GcsError(429, 'SlowDown', 'The object exceeded the rate limit for mutations.');
    }
    this.writtenAt.set(key, nowMs());
    this.objects.set(key, content);
    this.versions.write(key);
  }

  private write(
    request: IncomingMessage,
    key: string,
    query: URLSearchParams,
    body: Buffer,
    response: ServerResponse,
  ): void {
    const generation = request.headers['x-goog-if-generation-match'];
    if (generation !== undefined && generation !== this.generation(key)) {
      throw new GcsError(412, 'PreconditionFailed', 'At least one of the pre-conditions you specified did not hold.');
    }
    const source = request.headers['x-goog-copy-source'];
    if (source !== undefined) {
      const content = this.objects.get(decodeURIComponent(String(source)).slice(`/${this.bucket}/`.length));
      if (content === undefined) {
        throw new GcsError(404, 'NoSuchKey', 'The specified key does not exist.');
      }
      this.store(key, content);
      response.end('<CopyObjectResult></CopyObjectResult>');
      return;
    }
    const id = query.get('uploadId') ?? '';
    const md5 = createHash('md5').update(body);
    if (request.method === 'POST' && query.has('uploads')) {
      const newId = randomBytes(12).toString('base64'); // Base64 includes characters that must be URL-encoded.
      this.uploads.set(newId, new Map());
      response.end(
        `<InitiateMultipartUploadResult><Bucket>${this.bucket}</Bucket><UploadId>${newId}` +
          '</UploadId></InitiateMultipartUploadResult>',
      );
      return;
    }
    const parts = this.uploads.get(id);
    if (id !== '' && parts === undefined) {
      throw new GcsError(404, 'NoSuchUpload', 'The requested upload was not found.');
    }
    if (request.method === 'POST') {
      this.join(key, id, body.toString(), response);
      return;
    }
    const sum = md5.digest();
    if (request.headers['content-md5'] !== sum.toString('base64')) {
      throw new GcsError(400, 'BadDigest', 'The Content-MD5 you specified did not match what we received.');
    }
    if (parts === undefined) {
      this.store(key, body);
    } else {
      parts.set(Number(query.get('partNumber')), body);
    }
    response.writeHead(200, { etag: `"${sum.toString('hex')}"` }).end();
  }

  private join(key: string, id: string, text: string, response: ServerResponse): void {
    const parts = this.uploads.get(id)!;
    const named = [...text.matchAll(/<Part><PartNumber>(\d+)<\/PartNumber><ETag>"([0-9a-f]+)"<\/ETag><\/Part>/g)];
    const content = named.map(([, number, etag]) => {
      const part = parts.get(Number(number));
      if (part === undefined || createHash('md5').update(part).digest('hex') !== etag) {
        throw new GcsError(400, 'InvalidPart', `part ${number}`);
      }
      return part;
    });
    if (named.length === 0 || content.slice(0, -1).some((part) => part.length < 5 << 20)) {
      throw new GcsError(400, 'EntityTooSmall', 'a part is too small');
    }
    this.store(key, Buffer.concat(content));
    this.uploads.delete(id);
    response.end('<CompleteMultipartUploadResult><ETag>"x"</ETag></CompleteMultipartUploadResult>');
  }

  private listVersions(query: URLSearchParams, response: ServerResponse): void {
    if (!this.versions.mayList) {
      throw new GcsError(403, 'AccessDenied', 'Access denied.');
    }
    if (query.has('softDeleted') && !this.versions.hasSoftDelete) {
      throw new GcsError(400, 'invalid', 'The bucket has no soft delete policy.');
    }
    const states = query.has('softDeleted') ? (['soft-deleted'] as const) : (['current', 'noncurrent'] as const);
    const page = this.versions.page(query.get('prefix') ?? '', query.get('pageToken') ?? '', ...states);
    const items = page.items.map(({ key, id, state }) => ({
      name: key,
      generation: id,
      ...(state === 'noncurrent' && { timeDeleted: new Date().toISOString() }),
    }));
    response.end(
      JSON.stringify({ items: items.length > 0 ? items : undefined, nextPageToken: page.last && position(page.last) }),
    );
  }

  private list(query: URLSearchParams, response: ServerResponse): void {
    const prefix = query.get('prefix') ?? '';
    const after = Buffer.from(query.get('continuation-token') ?? '', 'base64').toString();
    const directoryOf = (key: string) =>
      query.get('delimiter') === '/' ? key.slice(0, key.indexOf('/', prefix.length) + 1) : '';
    const names = new Set([...this.objects.keys()].map((key) => directoryOf(key) || key));
    const keys = [...names].filter((key) => key.startsWith(prefix) && key > after).sort();
    const page = keys.slice(0, pageItems);
    const next = keys.length > page.length ? Buffer.from(page.at(-1)!).toString('base64') : undefined;
    const items = page
      .map((key) =>
        directoryOf(key)
          ? `<CommonPrefixes><Prefix>${escape(key)}</Prefix></CommonPrefixes>`
          : `<Contents><Key>${escape(key)}</Key><Size>${this.objects.get(key)!.length}</Size></Contents>`,
      )
      .join('');
    response.end(
      "<?xml version='1.0' encoding='UTF-8'?><ListBucketResult " +
        `xmlns='http://doc.s3.amazonaws.com/2006-03-01'><Name>${this.bucket}</Name>` +
        `${next === undefined ? '' : `<NextContinuationToken>${next}</NextContinuationToken>`}${items}` +
        '</ListBucketResult>',
    );
  }
}
