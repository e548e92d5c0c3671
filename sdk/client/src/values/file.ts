import { parsed } from './convert.js';

/** The value of a FILE column. */
export interface FileRefData {
  id: string;
  /** The folder that it lies in. */
  sub: string;
  /** What it was called when it was sent. */
  name: string;
  /** In bytes. */
  size: number;
  mime: string;
  sha256: string;
  shard?: number;
}

/** Where the row of a file is. */
export interface FileRefContext {
  baseUrl: string;
  namespace: string;
  table: string;
}

/** A file that a row refers to. */
export class FileRef {
  constructor({ id, sub, name, size, mime, sha256, shard }: FileRefData) {
    Object.assign(this, { id, sub, name, size, mime, sha256 }, shard != null && { shard });
  }

  /** From the object or its JSON text; null for anything else. */
  static from(value: unknown): FileRef | null {
    const data = parsed(value) as FileRefData | null | undefined;
    return typeof data?.id === 'string' && typeof data.sub === 'string' && typeof data.name === 'string'
      ? new FileRef(data)
      : null;
  }
  static fromJson(json: string | null | undefined): FileRef | null {
    return FileRef.from(json);
  }

  getDownloadUrl(baseUrl: string, namespace: string, table: string): string {
    const path = [namespace, table, this.sub, this.id].map(encodeURIComponent).join('/');
    return `${baseUrl.replace(/\/+$/, '')}/api/v1/files/${path}`;
  }

  /** The name that it has on the server: `7301-cat-photo.png`. */
  storedName(): string {
    const [, stem, extension] = /^(.*?)(?:\.([^.]*))?$/s.exec(this.name)!;
    const slug = stem.toLowerCase().replace(/[\s_]/g, '-').replace(/[^\w-]/g, '').slice(0, 50)
      .replace(/-+/g, '-').replace(/^-|-$/g, '');
    const end = /^[a-z\d]{1,10}$/i.test(extension ?? '') ? extension.toLowerCase() : 'bin';
    return `${this.id}${slug && '-'}${slug}.${end}`;
  }
  /** Where it lies in the folder of its table. */
  relativePath(): string {
    return `${this.shard === undefined ? '' : `shard-${this.shard}/`}${this.sub}/${this.storedName()}`;
  }

  /** `1.5 MB` */
  formatSize(): string {
    const power = Math.min(Math.floor(Math.log2(this.size || 1) / 10), 4);
    return `${(this.size / 1024 ** power).toFixed(power && 1)} ${['B', 'KB', 'MB', 'GB', 'TB'][power]}`;
  }

  isImage(): boolean {
    return this.mime.startsWith('image/');
  }
  isVideo(): boolean {
    return this.mime.startsWith('video/');
  }
  isAudio(): boolean {
    return this.mime.startsWith('audio/');
  }
  isPdf(): boolean {
    return this.mime === 'application/pdf';
  }
  /** `Image`, `Video`, `Audio`, `PDF Document`, or such as `ZIP File`. */
  getTypeDescription(): string {
    const [kind, format] = this.mime.split('/');
    return /^(image|video|audio)$/.test(kind) ? kind[0].toUpperCase() + kind.slice(1)
      : this.isPdf() ? 'PDF Document'
      : format ? `${format.toUpperCase()} File`
      : 'File';
  }

  toObject(): FileRefData {
    return { ...this };
  }
  /** What a FILE column takes as its value. */
  toJson(): string {
    return JSON.stringify(this);
  }
}
export interface FileRef extends Readonly<FileRefData> {}

/** A file that knows its table. */
export class BoundFileRef extends FileRef {
  readonly #context: FileRefContext;

  constructor(data: FileRefData, context: FileRefContext) {
    super(data);
    this.#context = context;
  }

  downloadUrl(): string {
    return this.getDownloadUrl(this.#context.baseUrl, this.#context.namespace, this.#context.table);
  }
  /** The same without the server's address. */
  relativeUrl(): string {
    return this.getDownloadUrl('', this.#context.namespace, this.#context.table);
  }
}
