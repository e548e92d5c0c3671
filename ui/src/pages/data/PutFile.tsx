// Uploads a file into a FILE cell. The statement is sent on its own, so other edits stay staged. If the cell belongs to
// a new row, that row is inserted together with the file.
import type { Row } from '@kalamdb/client';
import { useState } from 'preact/hooks';
import { client } from '../../app/server.js';
import { Action } from '../../parts/Action.js';
import { Button } from '../../parts/controls.js';
import { Progress } from '../../parts/Progress.js';
import { change as stage, toChanges, markSaved, type Added } from './edits.js';
import { toRows, type DataRow } from './rows.js';
import { readRows } from './save.js';
import type { View } from './select.js';

export interface FileCell {
  column: string;
  /** The existing row (`row`) or the staged new row (`added`). Exactly one of them is set. */
  row?: DataRow;
  added?: Added;
}

export function PutFile({
  view,
  cell,
  done,
  close,
}: {
  view: View;
  cell: FileCell;
  done: (row: Row) => void;
  close: () => void;
}) {
  const [file, setFile] = useState<File>();
  const [sent, setSent] = useState<number>();
  const { column, row, added } = cell;
  const [change] = toChanges(view, {
    edits: new Map(row && [[row.key, { row, values: { [column]: 'file' } }]]),
    added: added ? [{ ...added, values: { ...added.values, [column]: 'file' } }] : [],
  });

  async function put(): Promise<void> {
    const {
      results: [result],
    } = await client.queryWithFiles(change!.sql, { file: file! }, [], ({ percent }) => setSent(percent));
    const [key] = toRows(result!);
    if (!key) {
      throw new Error('the row was changed by another user; close this dialog, review the row and try again');
    }
    if (added) {
      markSaved([{ ...change!, added }]);
    }
    (await readRows(view, [key])).forEach(done);
  }

  return (
    <Action title="Upload file" wide sql={file && change!.sql} run={put} close={close}>
      <div class="field">
        <label for="file">{column}</label>
        <input id="file" type="file" onChange={(event) => setFile(event.currentTarget.files?.[0])} />
        {added && <p class="quiet">The new row is saved with the file.</p>}
      </div>
      {row && row.values[column] !== null && !file && (
        <div>
          <Button
            icon="bin"
            onClick={() => {
              stage(view, row, column, null);
              close();
            }}
          >
            Remove current file
          </Button>
        </div>
      )}
      {sent !== undefined && <Progress percent={sent} />}
    </Action>
  );
}
