// Declarative dialogs for actions that run one statement. A Step lists optional form fields, an optional description,
// and a function that builds the SQL, which is previewed as the user types.
import type { ComponentChildren } from 'preact';
import { useState } from 'preact/hooks';
import { Act } from './Act.js';
import { Field, Select } from './controls.js';

export interface Question {
  name: string;
  label: string;
  /** The choices of a dropdown, as labels keyed by value. */
  options?: Readonly<Record<string, string>>;
  /** Suggested values. The user can also type any other value. */
  proposals?: readonly string[];
  /** If true, the field has a copy button. */
  copies?: boolean;
  type?: 'password' | 'number';
  value?: string;
  hint?: string | ((answers: Answers) => string);
  /** If true, the field can be left empty. */
  optional?: boolean;
}
export type Answers = Record<string, string>;

export interface Step {
  title: string;
  questions?: readonly Question[];
  sql: (answers: Answers) => string;
  /** A description of the action's consequences. */
  about?: ComponentChildren;
  danger?: boolean;
  /** A name that the user must type to confirm the action. */
  name?: string;
  then?: (answers: Answers) => void;
}

export function Do({ step, close }: { step: Step; close: () => void }) {
  const { title, questions = [], sql, about, danger, name: typed, then } = step;
  const [answers, setAnswers] = useState<Answers>(() => Object.fromEntries(questions.map(({ name, value, options }) =>
    [name, value ?? (options ? Object.keys(options)[0]! : '')])));
  const isReady = questions.every(({ name, optional }) => optional || answers[name] !== '');

  return (
    <Act
      title={title} danger={danger} name={typed} sql={isReady ? sql(answers) : undefined}
      done={() => then?.(answers)} close={close}
    >
      {about && <p>{about}</p>}
      {questions.map(({ name, label, options, proposals, hint: about, type, copies }, i) => {
        const common = {
          label, value: answers[name]!, hint: typeof about === 'function' ? about(answers) : about,
          set: (value: string) => setAnswers((old) => ({ ...old, [name]: value })),
        };
        return options ? <Select key={name} of={options} {...common} /> : (
          <Field
            key={name} type={type} autofocus={i === 0} proposals={proposals} copies={copies}
            autocomplete={type === 'password' ? 'new-password' : 'off'} {...common}
          />
        );
      })}
    </Act>
  );
}
