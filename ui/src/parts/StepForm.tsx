// Declarative dialogs for actions that run one statement. A Step lists optional form fields, an optional description,
// and a function that builds the SQL, which is previewed as the user types.
import type { ComponentChildren } from 'preact';
import { useState } from 'preact/hooks';
import { Action } from './Action.js';
import { Button, CodeField, Field, Select } from './controls.js';

export interface StepField {
  name: string;
  label: string;
  /** The choices of a dropdown, as labels keyed by value. */
  options?: Readonly<Record<string, string>>;
  /** Suggested values. The user can also type any other value. */
  proposals?: readonly string[];
  /** If true, the field has a copy button. */
  copies?: boolean;
  type?: 'password' | 'number' | 'code';
  value?: string;
  hint?: string | ((values: StepValues) => string);
  /** If true, the field can be left empty. */
  optional?: boolean;
}
export type StepValues = Record<string, string>;

export interface Step {
  title: string;
  fields?: readonly StepField[];
  /** Builds the statement. An empty string disables the button. */
  sql: (values: StepValues) => string;
  /** A description of the action's consequences. */
  about?: ComponentChildren;
  /** Content below the description, such as a table. */
  details?: ComponentChildren;
  danger?: boolean;
  /** A name that the user must type to confirm the action. */
  name?: string;
  then?: (values: StepValues) => void;
}

/**
 * Creates a step that edits an object. `sql` receives only the fields that the user has changed, as pairs of a name and
 * a value, so that the statement does not overwrite the others.
 */
export function editStep(
  title: string,
  fields: readonly StepField[],
  sql: (changes: [string, string][]) => string,
): Step {
  return {
    title,
    fields,
    sql(values) {
      const changed = fields.filter(({ name, value = '' }) => values[name] !== value);
      return changed.length === 0 ? '' : sql(changed.map(({ name }) => [name, values[name]!]));
    },
  };
}

export function StepForm({ step, close }: { step: Step; close: () => void }) {
  const { title, fields = [], sql, about, details, danger, name: typed, then } = step;
  const [values, setValues] = useState<StepValues>(() =>
    Object.fromEntries(
      fields.map(({ name, value, options }) => [name, value ?? (options ? Object.keys(options)[0]! : '')]),
    ),
  );
  const isReady = fields.every(({ name, optional }) => optional || values[name] !== '');

  return (
    <Action
      title={title}
      danger={danger}
      name={typed}
      sql={isReady ? sql(values) : undefined}
      done={() => then?.(values)}
      close={close}
    >
      {about && <p>{about}</p>}
      {details}
      {fields.map(({ name, label, options, proposals, hint: about, type, copies }, i) => {
        const common = {
          label,
          value: values[name]!,
          hint: typeof about === 'function' ? about(values) : about,
          set: (value: string) => setValues((old) => ({ ...old, [name]: value })),
        };
        if (type === 'code') {
          return <CodeField key={name} {...common} />;
        }
        return options ? (
          <Select key={name} of={options} {...common} />
        ) : (
          <Field
            key={name}
            type={type}
            autofocus={i === 0}
            proposals={proposals}
            copies={copies}
            autocomplete={type === 'password' ? 'new-password' : 'off'}
            {...common}
          />
        );
      })}
    </Action>
  );
}

/** Shows a button for each step, labeled with its key, and the form of the chosen step. */
export function StepButtons({ of: steps }: { of: Readonly<Record<string, Step>> }) {
  const [step, setStep] = useState<Step>();
  return (
    <div class="acts">
      {Object.entries(steps).map(([label, one]) => (
        <Button key={label} danger={one.danger} onClick={() => setStep(one)}>
          {label}
        </Button>
      ))}
      {step && <StepForm step={step} close={() => setStep(undefined)} />}
    </div>
  );
}
