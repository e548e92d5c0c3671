// The list of a user's agent tokens next to the timeline, and the detail panel for one token.
import type { Token } from '@kalamdb/client/agents';
import { useState } from 'preact/hooks';
import { go } from '../../app/route.js';
import { counted } from '../../data/format.js';
import { StepForm, type Step } from '../../parts/StepForm.js';
import { Button } from '../../parts/controls.js';
import { Icon } from '../../parts/Icon.js';
import { Properties, Panel } from '../../parts/Table.js';
import { Ago, Timestamp, Until, useNow } from '../../parts/Time.js';
import { SafeText } from './Diff.js';
import { budgetOptions, scopes, tokenName } from './scopes.js';

export function Tokens({ tokens, hrefOf }: { tokens: Token[]; hrefOf: (id: string) => string }) {
  const now = useNow();
  return (
    <nav class="agent-tokens" aria-label="Tokens">
      <h2>Tokens</h2>
      {tokens.length === 0 && <p class="quiet">No tokens</p>}
      {tokens.map(({ tokenId, name, scope, usedAt, expiresAt }) => (
        <a key={tokenId} href={hrefOf(tokenId)}>
          <Icon name="key" />
          <b>
            <SafeText text={name} />
          </b>
          <span>{scope.map((one) => scopes[one]?.[0].toLowerCase() ?? one).join(', ')}</span>
          {expiresAt && +expiresAt < now ? (
            <span class="bad">expired</span>
          ) : (
            <span>
              {usedAt ? (
                <>
                  used <Ago at={usedAt} />
                </>
              ) : (
                'never used'
              )}
              {expiresAt && (
                <>
                  {' '}
                  · expires in <Until at={expiresAt} />
                </>
              )}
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
  const budget = (rows: number | null) => (rows ? `${counted(rows, 'row')} per hour` : 'no limit');
  const any = { optional: true, hint: 'Leave empty for no limit' };
  const change: Step = {
    title: 'Change budget',
    fields: [
      { name: 'reads', label: 'Rows read per hour', type: 'number', value: String(maxReads ?? ''), ...any },
      { name: 'writes', label: 'Rows changed per hour', type: 'number', value: String(maxWrites ?? ''), ...any },
    ],
    sql: ({ reads, writes }) => `ALTER TOKEN ${named} SET (${budgetOptions(reads!, writes!)})`,
  };
  const revoke: Step = {
    title: 'Revoke token',
    danger: true,
    sql: () => `DROP TOKEN ${named}`,
    then: () => go(back),
    about: 'The agent loses access immediately. Its activity stays listed, and its changes can still be undone.',
  };
  return (
    <Panel title={name} back={back}>
      <ul class="agent-scopes">
        {token.scope.map((one) => (
          <li key={one}>
            <Icon name="check" />
            <b>{scopes[one]?.[0] ?? one}</b>
            <span>{scopes[one]?.[1]}</span>
          </li>
        ))}
      </ul>
      <Properties
        of={{
          Reads: budget(maxReads),
          Writes: budget(maxWrites),
          Namespace: <code>{token.namespaceId}</code>,
          Created: (
            <>
              <Timestamp at={token.createdAt} /> by {token.createdBy}
            </>
          ),
          'Last used': <Ago at={token.usedAt} />,
          Expires: <Timestamp at={token.expiresAt} />,
          ID: <code>{token.tokenId}</code>,
        }}
      />
      <div class="acts">
        <Button onClick={() => setStep(change)}>Change budget…</Button>
        <Button danger onClick={() => setStep(revoke)}>
          Revoke token…
        </Button>
      </div>
      {step && <StepForm step={step} close={() => setStep(undefined)} />}
    </Panel>
  );
}
