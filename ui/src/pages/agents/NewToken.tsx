// The form that creates an agent token, and the dialog that shows its secret. The secret is held only in this
// component's state and is discarded when the dialog closes.
import type { Scope } from '@kalamdb/client/agents';
import { useRef, useState } from 'preact/hooks';
import { base, client } from '../../app/server.js';
import { isUser } from '../../app/session.js';
import { isSystem, quoteText, tables } from '../../data/catalog.js';
import { Action, CodeBlock } from '../../parts/Action.js';
import { Button, Choice, Field, named, Select } from '../../parts/controls.js';
import { Dialog } from '../../parts/Dialog.js';
import { budgetOptions, scopes, tokenName } from './scopes.js';

/** Returns an instruction and a configuration snippet for each MCP client. */
function snippetsFor(secret: string): Record<string, [string, string]> {
  const [url, header] = [`${base}/mcp`, `Bearer ${secret}`];
  const json = (name: string, kalam: object = { type: 'http', url, headers: { Authorization: header } }) =>
    JSON.stringify({ [name]: { kalam } }, null, 2);
  return {
    'Claude Code': [
      'Run this in a terminal.',
      `claude mcp add --transport http kalam ${url} --header "Authorization: ${header}"`,
    ],
    'Claude Desktop': [
      'Add this to claude_desktop_config.json. Requires the kalam CLI.',
      json('mcpServers', { command: 'kalam', args: ['mcp', '-u', base], env: { KALAMDB_TOKEN: secret } }),
    ],
    Cursor: ['Add this to ~/.cursor/mcp.json.', json('mcpServers')],
    'VS Code': ['Add this to your mcp.json.', json('servers')],
    Others: ['Configure your MCP client with this URL and header.', `${url}\nAuthorization: ${header}`],
  };
}

function Secret({ secret, close }: { secret: string; close: () => void }) {
  const lines = snippetsFor(secret);
  const [program, setProgram] = useState(Object.keys(lines)[0]!);
  const [where, text] = lines[program]!;
  return (
    <Dialog title="Token created" wide close={close}>
      <div class="act">
        <p>
          <strong>Copy the secret now.</strong> It is shown only once, because the server stores only its hash.
        </p>
        <CodeBlock text={secret} label="Secret" />
        <div class="agent-clients">
          <Choice label="Client" of={named(Object.keys(lines))} value={program} set={setProgram} />
        </div>
        <p class="quiet">{where}</p>
        <CodeBlock text={text} label={`Configuration for ${program}`} />
        <div class="buttons">
          <Button main onClick={close}>
            Done
          </Button>
        </div>
      </div>
    </Dialog>
  );
}

export function NewToken({ user, close }: { user?: string; close: () => void }) {
  const spaces = [...new Set(tables.value?.filter((one) => !isSystem(one)).map(({ namespace }) => namespace))];
  const [name, setName] = useState('');
  const [chosen, setChosen] = useState<Scope[]>(['write']);
  const [expires, setExpires] = useState('90 days');
  const [space, setSpace] = useState(spaces[0] ?? 'default');
  const [reads, setReads] = useState('100000');
  const [writes, setWrites] = useState('10000');
  const [secret, setSecret] = useState<string>();
  const created = useRef<string>(undefined);
  const offered = (Object.keys(scopes) as Scope[]).filter((one) => one !== 'define' || !isUser());
  const isImplied = (one: Scope) => one === 'read' || (one === 'write' && chosen.includes('write:shared'));
  const has = (one: Scope) => isImplied(one) || chosen.includes(one);
  const options = [
    `SCOPE = ${quoteText(offered.filter(has).join(', '))}`,
    `EXPIRES = '${expires}'`,
    space && `NAMESPACE = ${quoteText(space)}`,
    budgetOptions(reads, writes),
  ].filter(Boolean);
  const sql = name && `CREATE TOKEN ${tokenName(name, user)}\nWITH (${options.join(', ')})`;

  return secret ? (
    <Secret secret={secret} close={close} />
  ) : (
    <Action
      title="Create token"
      wide
      sql={sql}
      close={() => (created.current ? setSecret(created.current) : close())}
      run={async () => void (created.current = (await client.sql<{ secret: string }>(sql))[0]!.secret)}
    >
      <div class="agent-fields">
        <Field label="Name" autofocus placeholder="assistant" value={name} set={setName} />
        <Select
          label="Expires after"
          value={expires}
          set={setExpires}
          of={named(['1 hour', '1 day', '7 days', '30 days', '90 days', '365 days'])}
        />
        <Field
          label="Restrict to namespace"
          hint="The token can access only this namespace. Leave it empty to allow all."
          placeholder="All namespaces"
          value={space}
          set={setSpace}
          proposals={spaces}
        />
      </div>
      <fieldset class="agent-scopes">
        <legend>Permissions</legend>
        {offered.map((one) => (
          <label key={one}>
            <input
              type="checkbox"
              checked={has(one)}
              disabled={isImplied(one)}
              onChange={() => setChosen(chosen.includes(one) ? chosen.filter((it) => it !== one) : [...chosen, one])}
            />
            <b>{scopes[one][0]}</b>
            <span>{scopes[one][1]}</span>
          </label>
        ))}
      </fieldset>
      <div class="agent-fields">
        <Field label="Rows read per hour" type="number" min={1} placeholder="No limit" value={reads} set={setReads} />
        <Field
          label="Rows changed per hour"
          type="number"
          min={1}
          placeholder="No limit"
          value={writes}
          set={setWrites}
        />
      </div>
    </Action>
  );
}
