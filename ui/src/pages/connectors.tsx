// The connectors page, which shows the progress of connectors, changes them and creates webhooks.
import { useRef, useState } from 'preact/hooks';
import { href, route } from '../app/route.js';
import { client } from '../app/server.js';
import { quotePath, quoteText } from '../data/catalog.js';
import { count, duration } from '../data/format.js';
import { useSql } from '../data/load.js';
import { Page } from '../frame/Page.js';
import { Action, CodeBlock } from '../parts/Action.js';
import { Button, Field, Select, Switch } from '../parts/controls.js';
import { Dialog } from '../parts/Dialog.js';
import { Empty, States } from '../parts/States.js';
import { editStep, StepButtons, type Step, type StepField } from '../parts/StepForm.js';
import { Panel, Properties, Table } from '../parts/Table.js';

interface Connector {
  /** The qualified name. */
  id: string;
  kind: string;
  source: string;
  target: string;
  state: string;
  lag: string;
  lag_seconds: string;
  done: string;
  given_up: string;
  held: string;
  lost: string;
  last_error: string | null;
  options: Record<string, string>;
}

const CONNECTORS = "SELECT namespace_id || '.' || name AS id, * FROM system.connectors ORDER BY 1";
const stateClasses: Record<string, string> = { failed: 'bad', retrying: 'bad', paused: 'quiet' };

/** The form that creates a webhook, followed by its secret, which is discarded when the dialog closes. */
function NewWebhook({ close }: { close: () => void }) {
  const [name, setName] = useState('');
  const [from, setFrom] = useState<'TABLE' | 'TOPIC'>('TABLE');
  const [source, setSource] = useState('');
  const [url, setUrl] = useState('');
  const [isPrivate, setPrivate] = useState(false);
  const [secret, setSecret] = useState<string>();
  const created = useRef<string>(undefined);
  const sql =
    name &&
    source &&
    url &&
    `CREATE CONNECTOR ${quotePath(name)} FROM ${from} ${quotePath(source)}\n` +
      `TO WEBHOOK ${quoteText(url)}${isPrivate ? ' WITH (private = true)' : ''}`;

  if (secret) {
    return (
      <Dialog title="Webhook created" wide close={close}>
        <div class="act">
          <p>
            <strong>Copy the secret now.</strong> It is shown only once. The receiver verifies requests with it.
          </p>
          <CodeBlock text={secret} label="Secret" />
          <div class="buttons">
            <Button main onClick={close}>
              Done
            </Button>
          </div>
        </div>
      </Dialog>
    );
  }
  return (
    <Action
      title="Create webhook"
      sql={sql}
      close={() => (created.current ? setSecret(created.current) : close())}
      run={async () => void (created.current = (await client.sql<{ secret: string }>(sql))[0]!.secret)}
    >
      <Field label="Name" placeholder="shop.hook" value={name} set={setName} />
      <Select
        label="Send"
        of={{ TABLE: 'Changes of a table', TOPIC: 'Messages of a topic' }}
        value={from}
        set={setFrom}
      />
      <Field label="Source" placeholder="shop.orders" value={source} set={setSource} />
      <Field label="URL" placeholder="https://" value={url} set={setUrl} />
      <Switch on={isPrivate} set={setPrivate}>
        Allow HTTP and private addresses
      </Switch>
    </Action>
  );
}

const unchanged = 'Leave empty to keep the current value.';
const deadLetter = { name: 'dead_letter', label: 'Dead-letter topic' };

/** The options that can be edited, by kind. The server does not reveal secrets or the query string of a URL. */
const editable: Record<string, StepField[]> = {
  webhook: [
    { name: 'url', label: 'New URL', hint: unchanged },
    { name: 'headers', label: 'New headers', hint: `A JSON object. ${unchanged}` },
    { name: 'concurrency', label: 'Concurrency', type: 'number' },
    { name: 'timeout_seconds', label: 'Timeout in seconds', type: 'number' },
    { name: 'retry_seconds', label: 'Retry delays in seconds', hint: 'For example: 5,60,600' },
    deadLetter,
  ],
  kafka: [
    { name: 'brokers', label: 'New brokers', hint: unchanged },
    { name: 'config', label: 'New configuration', hint: `A JSON object, including any credentials. ${unchanged}` },
    deadLetter,
  ],
};

/** Generates a webhook secret of 256 bits. */
const newSecret = () => `whsec_${btoa(String.fromCharCode(...crypto.getRandomValues(new Uint8Array(32))))}`;

/** Returns the actions that apply to the connector in its current state, by the label of their button. */
function actionsFor({ id, kind, state, held, options }: Connector): Record<string, Step> {
  const alter = `ALTER CONNECTOR ${quotePath(id)}`;
  const set = (changes: [string, string][]) =>
    `${alter} SET (${changes.map(([name, value]) => `${name} = ${quoteText(value)}`).join(', ')})`;
  const actions: Record<string, Step> = {};

  if (state === 'paused' || state === 'failed') {
    actions.Resume = { title: 'Resume connector', sql: () => `${alter} RESUME` };
  } else {
    if (state === 'retrying' || Number(held) > 0) {
      actions['Retry now'] = {
        title: 'Retry messages',
        about: 'Delayed and held messages are sent again immediately.',
        sql: () => `${alter} RESUME`,
      };
    }
    actions.Pause = { title: 'Pause connector', sql: () => `${alter} PAUSE` };
  }
  if (state === 'failed' && kind === 'kafka') {
    actions.Skip = { title: 'Skip message', danger: true, sql: () => `${alter} SKIP` };
  }

  const fields = editable[kind]!.map((field) => ({ ...field, optional: true, value: options[field.name] }));
  actions.Edit = editStep('Edit connector', fields, set);
  if (kind === 'webhook') {
    actions['New secret'] = {
      title: 'Replace secret',
      about: 'For one day, requests are signed with both the old and the new secret.',
      fields: [
        {
          name: 'secret',
          label: 'Secret',
          value: newSecret(),
          copies: true,
          hint: 'Copy it now, because it is not shown again.',
        },
      ],
      sql: ({ secret }) => set([['secret', secret!]]),
    };
  }
  actions.Drop = {
    title: 'Drop connector',
    danger: true,
    about: 'Waiting messages will not be sent.',
    sql: () => `DROP CONNECTOR ${quotePath(id)}`,
  };
  return actions;
}

function Detail({ connector }: { connector: Connector }) {
  const { id, state, last_error: error } = connector;
  return (
    <Panel title={id} back={href('connectors')}>
      {error && <p class={state === 'running' ? 'quiet' : 'bad'}>Last error: {error}</p>}
      <Properties
        of={{
          Kind: connector.kind,
          Source: connector.source,
          Target: <code>{connector.target}</code>,
          Delay: Number(connector.lag) > 0 ? duration(Number(connector.lag_seconds) * 1000) : 'none',
          'Dead letters': count(Number(connector.given_up)),
          Held: count(Number(connector.held)),
          Lost: count(Number(connector.lost)),
          ...connector.options,
        }}
      />
      <StepButtons of={actionsFor(connector)} />
    </Panel>
  );
}

export default function Connectors() {
  const connectors = useSql<Connector>(CONNECTORS, [], { live: true });
  const [isCreating, setCreating] = useState(false);
  const [id] = route.value.rest;
  const open = connectors.value?.find((one) => one.id === id);
  return (
    <Page
      title="Connectors"
      follows
      actions={
        <Button icon="plus" onClick={() => setCreating(true)}>
          New webhook
        </Button>
      }
    >
      <States
        of={connectors}
        empty={
          <Empty title="No connectors">
            <p>A connector calls a webhook, or exchanges data with Kafka.</p>
          </Empty>
        }
      >
        {(all) => (
          <Table
            label="Connectors"
            rows={all}
            keyOf={(one) => one.id}
            open={id}
            hrefOf={(one) => href('connectors', one.id)}
            columns={[
              { title: 'Connector', show: (one) => one.id },
              { title: 'Source', spare: true, show: (one) => one.source },
              { title: 'Target', wide: true, spare: true, show: (one) => <code>{one.target}</code> },
              { title: 'State', show: (one) => <span class={stateClasses[one.state]}>{one.state}</span> },
              { title: 'Waiting', number: true, show: (one) => count(Number(one.lag)) },
              { title: 'Delivered', number: true, spare: true, show: (one) => count(Number(one.done)) },
            ]}
          />
        )}
      </States>
      {open && <Detail connector={open} />}
      {isCreating && <NewWebhook close={() => setCreating(false)} />}
    </Page>
  );
}
