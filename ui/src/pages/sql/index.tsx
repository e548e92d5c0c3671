// The SQL page: the schema tree, the editor and the result pane.
import { useEffect, useRef, useState } from 'preact/hooks';
import { useCommands } from '../../app/commands.js';
import { useKeys } from '../../app/keys.js';
import { isUser } from '../../app/session.js';
import { fullName, isSystem, tables, useCatalog, type Table } from '../../data/catalog.js';
import { STARTER_SQL } from '../../data/starter.js';
import { Page } from '../../frame/Page.js';
import { CodeBlock } from '../../parts/Action.js';
import { Button, Switch } from '../../parts/controls.js';
import { Menu } from '../../parts/Dialog.js';
import { Empty } from '../../parts/States.js';
import { createEditor, type Editor } from './editor.js';
import { history } from './history.js';
import { Results } from './Results.js';
import { Save, QueryLibrary } from './QueryLibrary.js';
import { changesRows, isQuery, isSubscription, split, type Statement } from './statements.js';
import * as studio from './studio.js';
import './sql.css';
import { Tabs } from './Tabs.js';
import { Tree } from './Tree.js';
import { needConfirmation, Warning } from './Warning.js';

/** IDs of the tabs in which the user has already confirmed an UPDATE or DELETE. */
const warned = new Set<string>();

/** Renders an input field for each parameter (`$1`, `$2` and so on). */
function Params({ count, run }: { count: number; run: () => void }) {
  const { params } = studio.current.value;
  const set = (at: number, value: string) =>
    studio.change({
      params: Array.from({ length: Math.max(count, params.length) }, (_, i) => (i === at ? value : (params[i] ?? ''))),
    });
  return Array.from({ length: count }, (_, i) => (
    <label key={i} class="param">
      <span>${i + 1}</span>
      <input
        aria-label={`$${i + 1}`}
        value={params[i] ?? ''}
        size={Math.max(4, params[i]?.length ?? 0)}
        spellcheck={false}
        onInput={(event) => set(i, event.currentTarget.value)}
        onKeyDown={({ key }) => key === 'Enter' && run()}
      />
    </label>
  ));
}

/** Shows an example script that creates a first table, on a server that has no tables. */
function GetStarted() {
  return (
    <section class="results">
      <Empty title="No tables yet">
        <p class="quiet">
          This script creates a table with private rows for each user, inserts a row and starts a live query.
        </p>
        <CodeBlock text={STARTER_SQL} />
        <Button main onClick={() => studio.open(STARTER_SQL, 'First table', true)}>
          Run script
        </Button>
      </Empty>
    </section>
  );
}

export default function Studio() {
  const host = useRef<HTMLDivElement>(null);
  const editor = useRef<Editor>(undefined);
  /** Index of the history entry that is in the editor (-1 for none), and the text that it replaced. */
  const past = useRef({ at: -1, draft: '' });
  const [warning, setWarning] = useState<{ statements: Statement[]; run: () => void }>();
  const [dialog, setDialog] = useState<'shelf' | 'save'>();
  const tab = studio.current.value;
  const { running, following, live, outcomes } = studio.result.value;
  const statements = split(tab.text);
  const params = Math.max(0, ...statements.map((statement) => statement.params));
  const isNew = tables.value?.every(isSystem) && !isUser() && outcomes.length === 0 && !live && !running;

  /** Runs the statements, and underlines an error in the editor. A final SUBSCRIBE starts a live query. */
  async function execute(chosen: Statement[], offset: number): Promise<void> {
    const last = chosen.at(-1)!;
    const before = isSubscription(last) ? chosen.slice(0, -1) : chosen;
    const failed = before.length ? await studio.execute(before, offset) : undefined;
    if (!failed && before !== chosen) {
      studio.startLive(last);
    }
    if (failed?.place !== undefined) {
      editor.current?.showError(failed.place, [failed.error!.message, failed.error!.hint].filter(Boolean).join('. '));
    }
  }
  function run(chosen = editor.current!.chosen()): void {
    const these = split(chosen?.sql ?? '');
    const isConfirmed = warned.has(tab.id) && !tab.allUsers;
    const destructive = needConfirmation(these).filter((one) => !(isConfirmed && changesRows(one)));
    const go = () => void execute(these, chosen!.from);
    past.current.at = -1;
    if (destructive.length) {
      setWarning({
        statements: destructive,
        run: () => {
          if (destructive.some(changesRows)) {
            warned.add(tab.id);
          }
          go();
        },
      });
    } else if (these.length) {
      go();
    }
  }
  const runAll = () => run({ sql: editor.current!.text, from: 0 });

  function plan(analyze: boolean): void {
    const chosen = editor.current!.chosen();
    const [explained] = studio.explain(chosen?.sql ?? '', analyze);
    if (chosen && explained) {
      void execute([explained], chosen.from - (explained.sql.length - chosen.sql.length));
    }
  }
  function setLive(on: boolean): void {
    const { outcomes, shown } = studio.result.value;
    const here = split(editor.current!.chosen()?.sql ?? '');
    // The cursor may be on a write statement, so fall back to the query whose result is shown.
    const statement = [...here.slice(0, 1), ...split(outcomes[shown]?.sql ?? '')].find(isQuery) ?? here[0];
    if (!on) {
      studio.stop();
    } else if (statement) {
      studio.startLive(statement);
    }
  }
  /** Steps through the query history, like the arrow keys in a shell. */
  function recall(step: number): void {
    const { at, draft } = past.current;
    const to = Math.max(-1, Math.min(at + step, history.value.length - 1));
    if (to !== at) {
      past.current = { at: to, draft: at < 0 ? editor.current!.text : draft };
      editor.current!.replace(history.value[to]?.sql ?? draft);
    }
  }
  function preview(table: Table): void {
    const order = table.columns
      .filter(({ key }) => key)
      .map(({ name }) => name)
      .join(', ');
    studio.open(`SELECT * FROM ${fullName(table)}${order && ` ORDER BY ${order}`}\nLIMIT 200`, table.name, true);
  }

  const latest = useRef({ run, runAll, plan, recall, setLive });
  latest.current = { run, runAll, plan, recall, setLive };
  useEffect(() => {
    const created = createEditor(host.current!, 'SQL', {
      change: (text) => studio.change({ text }),
      keys: {
        'Mod-Enter': () => latest.current.run(),
        'Mod-Shift-Enter': () => latest.current.runAll(),
        'Mod-Shift-e': () => latest.current.plan(false),
        'Mod-s': () => setDialog('save'),
        'Alt-ArrowUp': () => latest.current.recall(1),
        'Alt-ArrowDown': () => latest.current.recall(-1),
      },
    });
    editor.current = created;
    const unsubscribe = tables.subscribe((found) => created.setTables(found ?? []));
    return () => {
      studio.stopAll();
      unsubscribe();
      created.destroy();
    };
  }, []);
  useEffect(() => {
    editor.current!.open(tab.id, tab.text);
    editor.current!.focus();
    past.current.at = -1;
    if (studio.takeAutoRun(tab.id)) {
      latest.current.runAll();
    }
  }, [tab.id]);
  useEffect(() => {
    const { text } = studio.current.peek(); // `tab` may be stale if the user has typed since the render
    if (editor.current!.text !== text) {
      // the tab was edited in another browser window
      editor.current!.open(tab.id, text);
    }
  }, [tab.text]);

  useCatalog();
  useKeys('SQL', [
    { keys: 'Ctrl+Enter', label: 'Run the selection or the statement at the cursor' },
    { keys: 'Ctrl+Shift+Enter', label: 'Run all' },
    { keys: 'Ctrl+Shift+E', label: 'Explain' },
    { keys: 'Ctrl+S', label: 'Save query' },
    { keys: 'Alt+ArrowUp', label: 'Previous query in history' },
    { keys: 'Escape', label: 'Cancel query', always: true, run: () => running && studio.cancel() },
    { keys: '.', label: 'Toggle Live', run: () => setLive(!following) },
  ]);
  useKeys('Cells', [
    { keys: 'Space', label: 'Show full value' },
    { keys: 'Shift+ArrowDown', label: 'Extend selection' },
    { keys: 'Ctrl+C', label: 'Copy selection' },
  ]);
  useCommands(() =>
    (tables.value ?? [])
      .filter((table) => !isSystem(table))
      .map((table) => ({
        title: `SELECT from ${fullName(table)}`,
        note: 'preview rows',
        icon: 'sql',
        run: () => preview(table),
      })),
  );

  return (
    <Page title="SQL" fill>
      <div class="studio split">
        <Tree insert={(text) => editor.current!.insert(text)} preview={preview} />
        <div>
          <Tabs />
          <div class="editor" data-roomy={!isNew && !running && !live && outcomes.length === 0} ref={host} />
          <div class="tools">
            {running ? (
              <Button main keys="Escape" onClick={studio.cancel}>
                Cancel
              </Button>
            ) : (
              <Button main keys="Ctrl+Enter" onClick={() => run()}>
                Run
              </Button>
            )}
            {statements.length > 1 && !running && <Button onClick={runAll}>Run all</Button>}
            <Switch on={following !== undefined} set={setLive} title="Keep the result up to date">
              Live
            </Switch>
            {(!isUser() || tab.allUsers) && (
              <Switch on={tab.allUsers ?? false} set={(allUsers) => studio.change({ allUsers })}>
                All users
              </Switch>
            )}
            <Params count={params} run={() => run()} />
            <span class="grow" />
            {!studio.limited.value && (
              <Button title="Restore the row limit" onClick={() => (studio.limited.value = true)}>
                No limit
              </Button>
            )}
            <Button bare icon="save" keys="Ctrl+S" onClick={() => setDialog('save')}>
              Save query
            </Button>
            <Button bare icon="history" onClick={() => setDialog('shelf')}>
              Saved queries and history
            </Button>
            <Menu
              title="Explain"
              icon="plan"
              items={[
                { title: 'Explain', note: 'Ctrl Shift E', run: () => plan(false) },
                { title: 'Explain analyze', note: 'runs the query', run: () => plan(true) },
              ]}
            />
          </div>
          {isNew ? <GetStarted /> : <Results />}
        </div>
      </div>
      {warning && (
        <Warning allUsers={tab.allUsers} {...warning} params={tab.params} close={() => setWarning(undefined)} />
      )}
      {dialog === 'shelf' && <QueryLibrary close={() => setDialog(undefined)} />}
      {dialog === 'save' && <Save close={() => setDialog(undefined)} />}
    </Page>
  );
}
