// The options of an import. Each label includes the option of `kalam import`, because the reader's hints name it.
import { useEffect, useRef } from 'preact/hooks';
import { isAdmin } from '../../app/session.js';
import { CodeField, Field, Select, Switch } from '../../parts/controls.js';
import type { ReaderOptions, WriteOptions } from './importing.js';

/** The content of each field, by option name. An empty string leaves the option unset. */
export type Entered = Readonly<Record<string, string>>;

interface Option {
  label: string;
  hint?: string;
  choices?: Record<string, string>;
  proposals?: string[];
  /** If true, the option can be repeated, and its field has one value per line. */
  isList?: boolean;
}

const fields: Record<string, Option> = {
  format: {
    label: 'Format',
    choices: { '': 'By extension', csv: 'CSV', tsv: 'TSV', json: 'JSON', jsonl: 'JSON Lines', text: 'PostgreSQL text' },
  },
  encoding: { label: 'Encoding', proposals: ['UTF8', 'WIN1252', 'WIN1250', 'WIN1251', 'LATIN1', 'UTF16LE', 'SJIS'] },
  delimiter: { label: 'Delimiter', proposals: [',', ';', '\\t', '|'] },
  null: { label: 'Text for NULL' },
  'skip-lines': { label: 'Title lines' },
  'empty-rows': { label: 'Empty rows', choices: { '': 'Automatic', keep: 'Keep', skip: 'Skip' } },
  'date-order': {
    label: 'Date order',
    choices: { '': 'Automatic', dmy: 'dmy: 31/12/2026', mdy: 'mdy: 12/31/2026', ymd: 'ymd: 2026/12/31' },
  },
  decimal: { label: 'Separator', choices: { '': 'Automatic', point: 'point: 1,234.5', comma: 'comma: 1.234,5' } },
  'time-unit': {
    label: 'Time units',
    isList: true,
    hint: 'One COLUMN=UNIT or UNIT per line: s, ms, us, ns or days since 1970, or excel for spreadsheet days.',
  },
  rename: { label: 'Rename', isList: true, hint: 'One NAME=COLUMN per line.' },
  'skip-column': { label: 'Omit', isList: true, hint: 'One name per line, or * for all that the table lacks.' },
  array: { label: 'JSON array', hint: 'The path of the rows, such as data.messages.' },
};

export function toReaderOptions(entered: Entered): ReaderOptions {
  const options: ReaderOptions = {};
  for (const name of ['no-header', 'replace-invalid'].filter((flag) => entered[flag])) {
    options[name] = true;
  }
  for (const [name, { isList }] of Object.entries(fields)) {
    const text = entered[name];
    if (text) {
      options[name] = isList ? text.split('\n').flatMap((line) => line.trim() || []) : text;
    }
  }
  return options;
}

export const toWriteOptions = (entered: Entered): WriteOptions => ({
  skipsExisting: Boolean(entered['skip-existing']),
  isHistory: Boolean(entered.history),
});

interface Props {
  entered: Entered;
  set: (update: (old: Entered) => Entered) => void;
  /** The message and hint of the reader's error. The fields of the options that they name are shown and marked. */
  advice: string;
}

export function ImportOptions({ entered, set, advice }: Props) {
  const details = useRef<HTMLDetailsElement>(null);
  useEffect(() => {
    details.current!.open ||= advice.includes('--');
  }, [advice]);
  const setOne = (name: string, value: string) => set((old) => ({ ...old, [name]: value }));
  const toggle = (name: string, label: string) => (
    <Switch on={Boolean(entered[name])} set={(on) => setOne(name, on ? 'true' : '')}>
      {label} (--{name})
    </Switch>
  );
  const inUse = Object.keys(entered).filter((name) => entered[name]);

  return (
    <details class="import-options" ref={details}>
      <summary>Options{inUse.length > 0 && `: ${inUse.join(', ')}`}</summary>
      <div class="import-fields">
        {Object.entries(fields).map(([name, { label, hint, choices, proposals, isList }]) => {
          const props = {
            label: `${label} (--${name})`,
            hint,
            value: entered[name] ?? '',
            set: (value: string) => setOne(name, value),
          };
          return (
            <div key={name} data-advised={advice.includes(`--${name}`)}>
              {choices && <Select {...props} of={choices} />}
              {isList && <CodeField {...props} />}
              {!choices && !isList && <Field {...props} proposals={proposals} />}
            </div>
          );
        })}
      </div>
      <div class="import-switches">
        {toggle('no-header', 'No header line')}
        {toggle('replace-invalid', 'Replace U+0000 and half an emoji')}
        {toggle('skip-existing', 'Skip rows whose key exists')}
        {isAdmin() && toggle('history', 'History: without triggers, quotas and workers')}
      </div>
    </details>
  );
}
