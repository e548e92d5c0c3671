// A dialog that shows the full value of a cell.
import { FileRef, type Column } from '@kalamdb/client';
import { copyText } from '../app/copy.js';
import { typeName } from '../data/values.js';
import { Button } from './controls.js';
import { Dialog } from './Dialog.js';
import { DocumentValue } from './DocumentValue.js';

/** Pretty-prints JSON without changing its numbers or key order. Returns invalid JSON unchanged. */
export function formatJson(text: string): string {
  try {
    JSON.parse(text);
  } catch {
    return text;
  }
  let depth = 0;
  const line = () => `\n${'  '.repeat(depth)}`;
  return text.replace(/"(?:[^"\\]|\\.)*"|[{[]\s*[}\]]|[{}[\],:]|\s+/g, (part) => {
    switch (part) {
      case '{':
      case '[':
        depth++;
        return part + line();
      case '}':
      case ']':
        depth--;
        return line() + part;
      case ',':
        return part + line();
      case ':':
        return ': ';
      default:
        return part.trim() && part;
    }
  });
}

export interface ValueProps {
  column: Column;
  text: string | null;
  /** An explanation that is shown above the value. */
  note?: string;
  /** URL of the file or document that the value refers to. */
  href?: string;
  close: () => void;
}

export function Value({ column, text, note, href, close }: ValueProps) {
  if (href && column.data_type === 'Document') {
    return <DocumentValue name={column.name} url={href} close={close} />;
  }
  const file = column.data_type === 'File' ? FileRef.from(text) : null;
  const isJson = /^(Json|File)$/.test(String(column.data_type));
  return (
    <Dialog title={file?.name ?? column.name} wide close={close}>
      <div class="value">
        {note && <p>{note}</p>}
        <p class="quiet">
          {file ? `${file.formatSize()} · ${file.mime}` : typeName(column.data_type)}
          {!file && text !== null && ` · ${text.length.toLocaleString('en')} characters`}
        </p>
        {file && href && file.mime.startsWith('image/') && <img src={href} alt={file.name} />}
        <pre tabIndex={0} class={text === null ? 'quiet' : undefined}>
          {text !== null && isJson ? formatJson(text) : (text ?? 'NULL')}
        </pre>
        <p class="acts">
          {text !== null && (
            <Button icon="copy" onClick={() => void copyText(text)}>
              Copy
            </Button>
          )}
          {href && (
            <a class="button" href={href} target="_blank" rel="noreferrer">
              Open file
            </a>
          )}
          {href && (
            <a class="button" href={href} download={file?.name}>
              Download
            </a>
          )}
        </p>
      </div>
    </Dialog>
  );
}
