// The list of a user's agent tokens next to the timeline, and the detail panel for one token.
import type { Token } from '@kalamdb/client/agents';
import { useState } from 'preact/hooks';
import { go } from '../../app/route.js';
import { counted } from '../../data/words.js';
import { Do, type Step } from '../../parts/Ask.js';
import { Button } from '../../parts/controls.js';
import { Icon } from '../../parts/Icon.js';
import { Facts, Panel } from '../../parts/Table.js';
import { Ago, Moment, Until, useNow } from '../../parts/Time.js';
import { Said } from './Diff.js';
import { budgetOptions, scopes, tokenName } from './scopes.js';

export function Tokens({ tokens, hrefOf }: { tokens: Token[]; hrefOf: (id: string) => string }) {
  const now = useNow();
  return (
    <nav class="agent-tokens" aria-label="Tokens">
      <h2>Tokens</h2>
      {tokens.length === 0 && <p class="quiet">None: no agent has access.</p>}
      {tokens.map(({ tokenId, name, scope, usedAt, expiresAt }) => (
        <a key={tokenId} href={hrefOf(tokenId)}>
          <Icon name="key" />
          <b><Said text={name} /></b>
          <span>{scope.map((one) => scopes[one]?.[0].toLowerCase() ?? one).join(', ')}</span>
          {expiresAt && +expiresAt < now ? <span class="bad">expired</span> : (
            <span>
              {usedAt ? <>used <Ago at={usedAt} /></> : 'not used yet'}
              {expiresAt && <> · ends in <Until at={expiresAt} /></>}
            </span>
          )}
        </a>
      ))}
    </nav>
  );
}

export function Detail({ token, user, back }: { token: Token; user?: string; back: string }) {
  const [step, setStep] = useState<Step>();
  const { name, maxReads, maxWrites } = token;
  const named = tokenName(name, user);
  const budget = (rows: number | null) => (rows ? `${counted(rows, 'row')} an hour` : 'without a limit');
  const any = { optional: true, hint: 'Empty: no limit' };
  const change: Step = {
    title: 'Change budget',
    questions: [
      { name: 'reads', label: 'Rows read an hour', type: 'number', value: String(maxReads ?? ''), ...any },
      { name: 'writes', label: 'Rows changed an hour', type: 'number', value: String(maxWrites ?? ''), ...any },
    ],
    sql: ({ reads, writes }) => `ALTER TOKEN ${named} SET (${budgetOptions(reads!, writes!)})`,
  };
  const end: Step = {
    title: 'End token', danger: true, sql: () => `DROP TOKEN ${named}`, then: () => go(back),
    about: 'The agent loses its access at once. Its calls and changes stay in the list, and can still be undone.',
  };
  return (
    <Panel title={name} back={back}>
      <ul class="agent-scopes">
        {token.scope.map((one) => (
          <li key={one}><Icon name="check" /><b>{scopes[one]?.[0] ?? one}</b><span>{scopes[one]?.[1]}</span></li>
        ))}
      </ul>
      <Facts
        of={{
          Reads: budget(maxReads), Changes: budget(maxWrites), Namespace: <code>{token.namespaceId}</code>,
          Created: <><Moment at={token.createdAt} /> by {token.createdBy}</>, 'Last used': <Ago at={token.usedAt} />,
          Ends: <Moment at={token.expiresAt} />, Id: <code>{token.tokenId}</code>,
        }}
      />
      <div class="acts">
        <Button onClick={() => setStep(change)}>Change budget…</Button>
        <Button danger onClick={() => setStep(end)}>End token…</Button>
      </div>
      {step && <Do step={step} close={() => setStep(undefined)} />}
    </Panel>
  );
}
