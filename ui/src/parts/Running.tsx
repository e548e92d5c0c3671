// Lists running statements with their start time and progress, and lets the user kill them.
import { useState } from 'preact/hooks';
import type { Loaded } from '../data/load.js';
import { userName } from '../data/users.js';
import type { Running as Statement } from '../data/jobs.js';
import { Action } from './Action.js';
import { Button } from './controls.js';
import { Progress } from './Progress.js';
import { States } from './States.js';
import { Ago } from './Time.js';

export function Running({ of: statements }: { of: Loaded<Statement[]> }) {
  const [killing, kill] = useState<Statement>();
  return (
    <>
      <States of={statements}>
        {(all) => (
          <ul class="runs">
            {all.map((statement) => (
              <li key={statement.query_id}>
                <code title={statement.sql}>{statement.sql}</code>
                {statement.progress !== null && <Progress percent={statement.progress} />}
                <span class="quiet">
                  {userName(statement.user_id)}, <Ago at={statement.started_at} />
                </span>
                <Button bare icon="close" onClick={() => kill(statement)}>
                  Kill
                </Button>
              </li>
            ))}
          </ul>
        )}
      </States>
      {killing && (
        <Action
          title="Kill statement"
          danger
          sql={`KILL QUERY '${killing.query_id}'`}
          done={statements.again}
          close={() => kill(undefined)}
        >
          <p>{userName(killing.user_id)} will receive a cancellation error.</p>
        </Action>
      )}
    </>
  );
}
